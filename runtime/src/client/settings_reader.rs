//! Reads the fields of `ClientSettings` as people write them.
//!
//! Each field has a function of its name, since formats such as the environment do not say in
//! their errors which field was read.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::de::value::{self, StrDeserializer};
use serde::de::{DeserializeOwned, Error, Visitor};
use serde::{Deserialize, Deserializer};

use crate::options::{OnLost, Release};

pub(super) fn url<'de, D: Deserializer<'de>>(source: D) -> Result<String, D::Error> {
    String::deserialize(source).map_err(|error| named("url", &error))
}

/// Exactly as it is written: another spelling would name other locks.
pub(super) fn namespace<'de, D: Deserializer<'de>>(source: D) -> Result<Option<String>, D::Error> {
    Option::deserialize(source).map_err(|error| named("namespace", &error))
}

macro_rules! fields {
    ($($parse:ident -> $kind:ty: $($(#[$condition:meta])? $name:ident),+;)+) => {$($(
        $(#[$condition])?
        pub(super) fn $name<'de, D: Deserializer<'de>>(source: D) -> Result<Option<$kind>, D::Error> {
            source.deserialize_option(Field(stringify!($name), $parse))
        }
    )+)+};
}

fields! {
    text -> String: instance;
    duration -> Duration: wait, lease, max_hold, claim_lease, connect_timeout, response_timeout,
        local_handoff_within, #[cfg(feature = "redis")] leave_free;
    switch -> bool: reentrant, strict, fencing, #[cfg(feature = "cluster")] sharded_channels;
    number -> u32: local_handoff_passes, min_replicas;
    number -> usize: max_waiters, max_key_bytes;
    variant -> OnLost: on_lost;
    variant -> Release: release;
}

/// The name of a field, and what parses its text. Formats differ in which values they take for
/// numbers and switches, so all become text first.
struct Field<T>(&'static str, fn(&str) -> Result<T, String>);

impl<'de, T> Visitor<'de> for Field<T> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a single value for {}", self.0)
    }

    fn visit_none<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, source: D) -> Result<Self::Value, D::Error> {
        source.deserialize_any(self)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        let text = Some(text.trim()).filter(|text| !text.is_empty());
        text.map(self.1).transpose().map_err(|reason| named(self.0, &reason))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        self.visit_str(&value.to_string())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        self.visit_str(&value.to_string())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        self.visit_str(&value.to_string())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        self.visit_str(&value.to_string())
    }
}

fn named<E: Error>(field: &str, reason: &dyn fmt::Display) -> E {
    E::custom(format!("{field}: {reason}").trim_end())
}

fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

/// As in the attribute, but a space may stand between a number and a unit. One between two numbers
/// stays, and is refused: `1 5s` is not `15s`.
fn duration(text: &str) -> Result<Duration, String> {
    let mut joined = String::new();
    for word in text.split_whitespace() {
        let follows_unit = joined.ends_with(char::is_alphabetic);
        if !joined.is_empty() && follows_unit == word.starts_with(char::is_alphabetic) {
            joined.push(' ');
        }
        joined.push_str(word);
    }
    distlock_template::duration(&joined).map_err(|error| error.to_string())
}

fn switch(text: &str) -> Result<bool, String> {
    match &*text.to_lowercase() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(format!("{text:?} is neither true nor false")),
    }
}

fn number<T: FromStr<Err: fmt::Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{text:?} is not a whole number from 0 up ({error})"))
}

fn variant<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let text = text.to_lowercase();
    T::deserialize(StrDeserializer::<value::Error>::new(&text)).map_err(|error| error.to_string())
}

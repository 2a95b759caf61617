//! A client's settings as plain data, which a service reads from a file or the environment.

use std::fmt;
use std::time::Duration;

use super::builder::HAND_OFF;
use super::{LockClient, LockClientBuilder};
use crate::backend::url::StoreUrl;
use crate::options::{OnLost, Release};

/// The URL and the options of a client, as plain data. With the feature `serde` it implements
/// `Deserialize`: see [settings from a file](crate::guide::options#from-a-file-or-the-environment).
///
/// Each field is the [builder's](LockClientBuilder) method of that name; `None` leaves its default.
///
/// ```
/// let mut settings = distlock::ClientSettings::new("redis://app:secret@redis.example/");
/// settings.namespace = Some("shop".to_owned());
/// assert!(!format!("{settings:?}").contains("secret"));
///
/// let locks = settings.builder().build()?;
/// # Ok::<(), distlock::LockError>(())
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(deny_unknown_fields))]
#[non_exhaustive]
#[expect(missing_docs, reason = "the builder's methods explain the fields")]
pub struct ClientSettings {
    pub url: String,
    pub namespace: Option<String>,
    pub instance: Option<String>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "duration"))]
    pub wait: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "duration"))]
    pub lease: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "duration"))]
    pub max_hold: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "duration"))]
    pub claim_lease: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "duration"))]
    pub connect_timeout: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "duration"))]
    pub response_timeout: Option<Duration>,
    #[cfg(feature = "redis")]
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "duration"))]
    pub leave_free: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "duration"))]
    pub local_handoff_within: Option<Duration>,
    pub local_handoff_passes: Option<u32>,
    pub on_lost: Option<OnLost>,
    pub release: Option<Release>,
    /// `false` is the builder's `not_reentrant`.
    pub reentrant: Option<bool>,
    pub strict: Option<bool>,
    pub fencing: Option<bool>,
    /// `false` is the builder's `without_sharded_channels`.
    #[cfg(feature = "cluster")]
    pub sharded_channels: Option<bool>,
    pub max_waiters: Option<usize>,
    pub min_replicas: Option<u32>,
    pub max_key_bytes: Option<usize>,
}

impl ClientSettings {
    /// The default settings for the store at `url`.
    #[must_use]
    pub fn new(url: impl Into<String>) -> Self {
        Self { url: url.into(), ..Self::default() }
    }

    /// A builder with these settings. Its `build` or `connect` validates them.
    pub fn builder(&self) -> LockClientBuilder {
        type Builder = LockClientBuilder;
        let passes = self.local_handoff_passes.unwrap_or(HAND_OFF.passes);
        let within = self.local_handoff_within.unwrap_or(HAND_OFF.within);
        let builder = LockClient::builder()
            .url(&self.url)
            .local_handoff(passes, within)
            .set(self.namespace.as_ref(), Builder::namespace)
            .set(self.instance.as_ref(), Builder::instance)
            .set(self.wait, Builder::wait)
            .set(self.lease, Builder::lease)
            .set(self.max_hold, Builder::max_hold)
            .set(self.claim_lease, Builder::claim_lease)
            .set(self.connect_timeout, Builder::connect_timeout)
            .set(self.response_timeout, Builder::response_timeout)
            .set(self.on_lost, Builder::on_lost)
            .set(self.release, Builder::release)
            .set(self.max_waiters, Builder::max_waiters)
            .set(self.min_replicas, Builder::min_replicas)
            .set(self.max_key_bytes, Builder::max_key_bytes)
            .set(self.reentrant.filter(|is_on| !is_on), |it, _| it.not_reentrant())
            .set(self.strict.filter(|is_on| *is_on), |it, _| it.strict())
            .set(self.fencing.filter(|is_on| *is_on), |it, _| it.fencing());
        #[cfg(feature = "redis")]
        let builder = builder.set(self.leave_free, Builder::leave_free);
        #[cfg(feature = "cluster")]
        let builder = builder.set(self.sharded_channels.filter(|is_on| !is_on), |it, _| {
            it.without_sharded_channels()
        });
        builder
    }
}

impl LockClientBuilder {
    fn set<T>(self, value: Option<T>, setter: fn(Self, T) -> Self) -> Self {
        match value {
            Some(value) => setter(self, value),
            None => self,
        }
    }
}

/// Shows the store's address, without user, password and parameters.
impl fmt::Debug for ClientSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url =
            StoreUrl::parse(&self.url).map_or_else(|| "***".to_owned(), |url| url.to_string());
        f.debug_struct("ClientSettings")
            .field("url", &url)
            .field("options", &self.builder())
            .finish()
    }
}

/// Reads a duration as the attribute does: `"500ms"`, `"1m30s"`.
#[cfg(feature = "serde")]
fn duration<'de, D: serde::Deserializer<'de>>(source: D) -> Result<Option<Duration>, D::Error> {
    struct Text;

    impl<'de> serde::de::Visitor<'de> for Text {
        type Value = Option<Duration>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a duration as text with its unit, such as \"3s\"")
        }

        fn visit_none<E>(self) -> Result<Self::Value, E> {
            Ok(None)
        }

        fn visit_some<D: serde::Deserializer<'de>>(
            self,
            source: D,
        ) -> Result<Self::Value, D::Error> {
            source.deserialize_str(self)
        }

        fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Self::Value, E> {
            distlock_template::duration(text).map(Some).map_err(E::custom)
        }
    }

    source.deserialize_option(Text)
}

#[cfg(all(test, feature = "serde"))]
mod tests {
    use super::*;

    const URL: &str = "url = 'memory:'\n";

    #[test]
    fn file_and_environment_set_what_the_builder_sets() {
        let pairs = [
            ("url", "'memory:'"),
            ("namespace", "'shop'"),
            ("instance", "'web-1'"),
            ("wait", "'1m30s'"),
            ("lease", "'4s'"),
            ("max_hold", "'5s'"),
            ("claim_lease", "'600ms'"),
            ("connect_timeout", "'7s'"),
            ("response_timeout", "'8s'"),
            ("local_handoff_passes", "9"),
            ("local_handoff_within", "'10ms'"),
            ("on_lost", "'signal'"),
            ("release", "'background'"),
            ("reentrant", "false"),
            ("strict", "true"),
            ("fencing", "true"),
            ("max_waiters", "11"),
            ("min_replicas", "12"),
            ("max_key_bytes", "13"),
        ];
        let file = pairs.map(|(name, value)| format!("{name} = {value}\n")).concat();
        let variables = pairs.map(|(name, value)| (name.to_uppercase(), value.replace('\'', "")));
        let (seconds, millis) = (Duration::from_secs, Duration::from_millis);
        let expected = LockClient::builder()
            .namespace("shop")
            .instance("web-1")
            .wait(seconds(90))
            .lease(seconds(4))
            .max_hold(seconds(5))
            .claim_lease(millis(600))
            .connect_timeout(seconds(7))
            .response_timeout(seconds(8))
            .local_handoff(9, millis(10))
            .on_lost(OnLost::Signal)
            .release(Release::Background)
            .not_reentrant()
            .strict()
            .fencing()
            .max_waiters(11)
            .min_replicas(12)
            .max_key_bytes(13);

        let settings: ClientSettings = toml::from_str(&file).unwrap();

        assert_eq!(format!("{:?}", settings.builder()), format!("{expected:?}"));
        assert_eq!(envy::from_iter(variables), Ok(settings));
        assert_eq!(toml::from_str(URL), Ok(ClientSettings::new("memory:")));
    }

    #[test]
    fn mistakes_are_refused_by_name() {
        for (file, reason) in [
            ("wait = '3s'", "missing field `url`"),
            (&format!("{URL}leese = '3s'"), "unknown field `leese`"),
            (&format!("{URL}lease = 3"), "such as \"3s\""),
            (&format!("{URL}lease = '3'"), "has no unit"),
            (&format!("{URL}on_lost = 'stop'"), "`cancel` or `signal`"),
        ] {
            let error = toml::from_str::<ClientSettings>(file).unwrap_err().to_string();
            assert!(error.contains(reason), "{file}: {error}");
        }
    }

    #[test]
    fn debug_shows_no_secret() {
        for url in ["redis://app:secret@h/", "postgres://h/shop?password=secret", "secret"] {
            assert!(!format!("{:?}", ClientSettings::new(url)).contains("secret"), "{url}");
        }
    }
}

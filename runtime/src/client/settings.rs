//! A client's settings as plain data, which a service reads from a file or the environment.

use std::fmt;
use std::time::Duration;

use super::builder::HAND_OFF;
#[cfg(feature = "serde")]
use super::settings_reader as read;
use super::{LockClient, LockClientBuilder};
use crate::backend::toolkit::url::StoreUrl;
use crate::options::{OnLost, Release};

/// The URL and the options of a client, as plain data. With the feature `serde` it implements
/// `Deserialize`: see [settings from a file](crate::guide::options#from-a-file-or-the-environment).
///
/// Each field sets the [builder](LockClientBuilder) option of that name; `None` keeps the default.
/// `local_handoff` is two fields. Put `format`, `quorum` and the TLS certificates into the URL. For
/// `read_only`, and options that take a closure or a `redis::Client`, continue with
/// [`builder`](Self::builder).
///
/// In a file or the environment, a duration needs a unit, as in `500ms`, and a number may be text. On is
/// `true`, `yes`, `on` or `1`, and off is `false`, `no`, `off` or `0`. Case is ignored, as it is for
/// `on_lost` and `release`. An empty value leaves the option unset, but is an error for `url` and
/// `namespace`. An unknown field is an error too, and each error names its field.
///
/// ```
/// let mut settings = distlock::settings::ClientSettings::new("redis://app:secret@redis.example/");
/// settings.namespace = Some("shop-locks".to_owned());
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
    #[cfg_attr(feature = "serde", serde(deserialize_with = "read::url"))]
    pub url: String,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::namespace"))]
    pub namespace: Option<String>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::instance"))]
    pub instance: Option<String>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::wait"))]
    pub wait: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::lease"))]
    pub lease: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::max_hold"))]
    pub max_hold: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::claim_lease"))]
    pub claim_lease: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::connect_timeout"))]
    pub connect_timeout: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::response_timeout"))]
    pub response_timeout: Option<Duration>,
    #[cfg(feature = "redis")]
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::leave_free"))]
    pub leave_free: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::local_handoff_within"))]
    pub local_handoff_within: Option<Duration>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::local_handoff_passes"))]
    pub local_handoff_passes: Option<u32>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::on_lost"))]
    pub on_lost: Option<OnLost>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::release"))]
    pub release: Option<Release>,
    /// `false` is the builder's `not_reentrant`.
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::reentrant"))]
    pub reentrant: Option<bool>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::strict"))]
    pub strict: Option<bool>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::fencing"))]
    pub fencing: Option<bool>,
    /// `false` is the builder's `without_sharded_channels`.
    #[cfg(feature = "cluster")]
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::sharded_channels"))]
    pub sharded_channels: Option<bool>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::max_waiters"))]
    pub max_waiters: Option<usize>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::min_replicas"))]
    pub min_replicas: Option<u32>,
    #[cfg_attr(feature = "serde", serde(default, deserialize_with = "read::max_key_bytes"))]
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
            (
                &format!("{URL}lease = 30000"),
                "lease: `30000` has no unit; did you mean `30000ms` or `30000s`?",
            ),
            (&format!("{URL}wait = '1 5s'"), "wait: `1 5s`"),
            (&format!("{URL}wait = ['5s']"), "for wait"),
            (&format!("{URL}strict = 2"), "strict: \"2\" is neither"),
            (&format!("{URL}max_waiters = -1"), "max_waiters: \"-1\" is not a whole number"),
            (&format!("{URL}min_replicas = 1.5"), "min_replicas: "),
            (&format!("{URL}namespace = 7"), "namespace: "),
            ("url = 7", "url: "),
            (&format!("{URL}lease = '3'"), "has no unit"),
            (&format!("{URL}on_lost = 'stop'"), "`cancel` or `signal`"),
        ] {
            let error = toml::from_str::<ClientSettings>(file).unwrap_err().to_string();
            assert!(error.contains(reason), "{file}: {error}");
        }
    }

    fn from_variables(pairs: &[(&str, &str)]) -> Result<ClientSettings, envy::Error> {
        let url = pairs.iter().all(|(name, _)| *name != "URL").then_some(&("URL", "memory:"));
        envy::from_iter(pairs.iter().chain(url).map(|it| (it.0.to_owned(), it.1.to_owned())))
    }

    #[test]
    fn variable_without_a_unit_is_offered_milliseconds_and_seconds() {
        let error = from_variables(&[("LEASE", "30000")]).unwrap_err().to_string();
        assert!(error.contains("did you mean `30000ms` or `30000s`?"), "{error}");
    }

    #[test]
    fn values_are_read_as_people_write_them() {
        for (name, written, meant) in [
            ("strict", "TRUE", "true"),
            ("fencing", "1", "true"),
            ("reentrant", "Off\r", "false"),
            ("on_lost", "SIGNAL", "'signal'"),
            ("release", " Background", "'background'"),
            ("wait", "5 s", "'5s'"),
            ("lease", "1 m 30 s\r", "'90s'"),
            ("max_waiters", " 7\r", "7"),
            ("instance", "web-1\r", "'web-1'"),
        ] {
            let read = |value| toml::from_str::<ClientSettings>(&format!("{URL}{name} = {value}"));
            let meant = read(meant.to_owned()).unwrap();
            assert_ne!(meant, ClientSettings::new("memory:"));
            assert_eq!(read(format!("{written:?}")).unwrap(), meant);
            assert_eq!(from_variables(&[(name, written)]).unwrap(), meant);
            let json = serde_json::json!({ "url": "memory:", name: written }).to_string();
            assert_eq!(serde_json::from_str::<ClientSettings>(&json).unwrap(), meant);
        }
    }

    #[test]
    fn empty_variable_is_unset_unless_it_says_where_the_locks_are() {
        for name in ["INSTANCE", "WAIT", "ON_LOST", "STRICT", "MAX_WAITERS"] {
            for empty in ["", "\r"] {
                assert_eq!(from_variables(&[(name, empty)]), Ok(ClientSettings::new("memory:")));
            }
        }
        for name in ["URL", "NAMESPACE"] {
            let error = from_variables(&[(name, "")]).unwrap().builder().build().unwrap_err();
            assert!(error.to_string().starts_with(&name.to_lowercase()), "{error}");
        }
        let settings = from_variables(&[("NAMESPACE", "shop\r")]).unwrap();
        assert_eq!(settings.namespace.unwrap(), "shop\r");
    }

    #[test]
    fn debug_shows_no_secret() {
        for url in ["redis://app:secret@h/", "postgres://h/shop?password=secret", "secret"] {
            assert!(!format!("{:?}", ClientSettings::new(url)).contains("secret"), "{url}");
        }
    }

    #[test]
    fn null_leaves_a_setting_at_its_default() {
        let json = r#"{"url": "memory:", "wait": null}"#;
        assert_eq!(serde_json::from_str::<ClientSettings>(json).unwrap().wait, None);
    }
}

//! [`LockLayer`] and its setters.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response};
use tower_layer::Layer;

use super::answer::rejection::{Disclosure, Rejection};
use super::request::head::RequestHead;
use super::request::key::{ExtractKey, KeySource, RouteKey, RouteTemplate};
use super::service::LockService;
use super::settings::{Hold, LayerSettings, Switch, UnmatchedRequests};
use crate::call::acquire::OnUnavailable;
use crate::client::LockClient;
use crate::error::LockError;
use crate::options::{LockOptions, OnLost, Release};

/// Puts a lock around a route or a service. See the [module docs](super).
///
/// Setters never fail; what cannot work together is told by [`check`](Self::check), or answers every
/// request with 500.
#[derive(Clone, Debug)]
#[must_use = "a layer does nothing until it is mounted"]
pub struct LockLayer {
    settings: Arc<LayerSettings>,
}

impl LockLayer {
    /// Creates a layer whose keys come from `template`: a text such as
    /// `"stock:lock:<sku_id as u64>"`, or a lock declared by
    /// [`lock_template!`](crate::lock_template). See [the module docs](super#keys) for what may stand
    /// in it.
    ///
    /// # Panics
    ///
    /// The template cannot be used; the text says what to write. [`try_new`](Self::try_new) returns
    /// that as an error.
    ///
    /// ```
    /// use distlock::LockClient;
    /// use distlock::layer::LockLayer;
    ///
    /// let locks = LockClient::in_memory();
    /// let layer = LockLayer::new(&locks, "report:<header:x-tenant>");
    /// ```
    #[track_caller]
    pub fn new(client: &LockClient, template: impl RouteTemplate) -> Self {
        match Self::try_new(client, template) {
            Ok(layer) => layer,
            Err(error) => panic!("{error}"),
        }
    }

    /// Creates a layer whose keys come from `template`, as [`new`](Self::new) does.
    ///
    /// # Errors
    ///
    /// `Config`: the template cannot be used; the text says what to write.
    ///
    /// ```
    /// use distlock::LockClient;
    /// use distlock::layer::LockLayer;
    ///
    /// let locks = LockClient::in_memory();
    /// let error = LockLayer::try_new(&locks, "report:<headers:x-tenant>").unwrap_err();
    /// assert!(error.to_string().contains("did you mean `<header:x-tenant>`?"));
    /// ```
    pub fn try_new(client: &LockClient, template: impl RouteTemplate) -> Result<Self, LockError> {
        let key = RouteKey::new(template)?;
        Ok(Self::from_source(client, KeySource::Template(Arc::new(key))))
    }

    /// Creates a layer whose keys `extract_key` makes: a function, as a rule.
    ///
    /// ```
    /// use distlock::layer::{LockLayer, RequestHead};
    /// use distlock::{LockClient, lock_key};
    ///
    /// let locks = LockClient::in_memory();
    /// let layer = LockLayer::with_key(&locks, |request: &RequestHead<'_>| {
    ///     let host = request.uri().host().unwrap_or("none");
    ///     lock_key!("sync:<host>")
    /// });
    /// ```
    pub fn with_key(client: &LockClient, extract_key: impl ExtractKey) -> Self {
        Self::from_source(client, KeySource::Function(Arc::new(extract_key)))
    }

    /// See [`LockOptions::wait`]. Defaults to 3 seconds. The request's own [`Deadline`](super::Deadline)
    /// cuts it short.
    pub fn wait(self, wait: Duration) -> Self {
        self.options(LockOptions::new().wait(wait))
    }

    /// See [`LockOptions::lease`]. Defaults to 10 seconds.
    pub fn lease(self, lease: Duration) -> Self {
        self.options(LockOptions::new().lease(lease))
    }

    /// See [`LockOptions::max_hold`]. Defaults to no cap.
    pub fn max_hold(self, max_hold: Duration) -> Self {
        self.options(LockOptions::new().max_hold(max_hold))
    }

    /// See [`LockOptions::on_lost`]. Defaults to [`OnLost::Cancel`]: the handler is dropped.
    pub fn on_lost(self, on_lost: OnLost) -> Self {
        self.options(LockOptions::new().on_lost(on_lost))
    }

    /// See [`LockOptions::release`]. Defaults to [`Release::Await`]: the response goes out when the
    /// lock is released.
    pub fn release(self, release: Release) -> Self {
        self.options(LockOptions::new().release(release))
    }

    /// See [`LockOptions::not_reentrant`]. Defaults to off.
    pub fn not_reentrant(self) -> Self {
        self.options(LockOptions::new().not_reentrant())
    }

    /// See [`LockOptions::strict`]. Defaults to off.
    pub fn strict(self) -> Self {
        self.options(LockOptions::new().strict())
    }

    /// See [`LockOptions::fencing`]. Defaults to off.
    pub fn fencing(self) -> Self {
        self.options(LockOptions::new().fencing())
    }

    /// See [`LockOptions::max_waiters`]. Defaults to no limit.
    pub fn max_waiters(self, max_waiters: usize) -> Self {
        self.options(LockOptions::new().max_waiters(max_waiters))
    }

    /// See [`LockOptions::shared`]. Defaults to off.
    ///
    /// ```
    /// use distlock::LockClient;
    /// use distlock::layer::LockLayer;
    ///
    /// let locks = LockClient::in_memory();
    /// // Around the routes that read a report, and around the one that writes it.
    /// let read = LockLayer::new(&locks, "report:<header:x-tenant>").shared();
    /// let write = LockLayer::new(&locks, "report:<header:x-tenant>");
    /// # assert!(read.check().and(write.check()).is_ok());
    /// ```
    pub fn shared(self) -> Self {
        self.options(LockOptions::new().shared())
    }

    /// See [`LockOptions::max_holders`]. Defaults to 1.
    pub fn max_holders(self, max_holders: u32) -> Self {
        self.options(LockOptions::new().max_holders(max_holders))
    }

    /// See [`LockOptions::min_hold`]. Defaults to none.
    pub fn min_hold(self, min_hold: Duration) -> Self {
        self.options(LockOptions::new().min_hold(min_hold))
    }

    /// See [`LockOptions::retry_errors`]. Defaults to zero.
    pub fn retry_errors(self, retry_errors: Duration) -> Self {
        self.options(LockOptions::new().retry_errors(retry_errors))
    }

    /// See [`LockOptions::name`]. Defaults to the key template.
    pub fn name(self, name: impl Into<Cow<'static, str>>) -> Self {
        self.options(LockOptions::new().name(name))
    }

    /// Sets everything that is set in `options`.
    pub fn options(mut self, options: LockOptions) -> Self {
        self.settings_mut().options = options.or(&self.settings.options);
        self
    }

    /// Sets until when the lock is held.
    ///
    /// Defaults to [`Hold::UntilResponse`].
    pub fn hold(mut self, hold: Hold) -> Self {
        self.settings_mut().hold = hold;
        self
    }

    /// Locks only requests with one of these methods. Needed where the layer stands around a whole
    /// router: there it also sees methods that a route does not have.
    ///
    /// Defaults to all methods.
    pub fn methods(mut self, methods: impl IntoIterator<Item = Method>) -> Self {
        let methods = methods.into_iter().collect();
        self.settings_mut().methods = Some(methods);
        self
    }

    /// Locks only requests for which `condition` holds. The others are passed on without a lock, and
    /// without a [`HeldLock`](crate::HeldLock) in their extensions.
    ///
    /// Defaults to all requests.
    ///
    /// ```
    /// use distlock::LockClient;
    /// use distlock::layer::LockLayer;
    /// use http::Method;
    ///
    /// let locks = LockClient::in_memory();
    /// let layer = LockLayer::new(&locks, "report:<header:x-tenant>")
    ///     .when(|request| request.method() != Method::GET);
    /// ```
    pub fn when(
        mut self,
        condition: impl Fn(&RequestHead<'_>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.settings_mut().filter = Some(Arc::new(condition));
        self
    }

    /// Switches the layer on or off: off, it passes every request on.
    ///
    /// Defaults to on.
    pub fn enabled(mut self, enabled: bool) -> Self {
        let switch = if enabled { Switch::On } else { Switch::Off };
        self.settings_mut().switch = switch;
        self
    }

    /// Locks requests that match no route of the router, too: for a lock on a fallback that does the work
    /// of the service.
    ///
    /// Defaults to off: they are passed on, and the store is not asked. The first one that is answered with
    /// anything but 404 or 405 is traced as a warning.
    pub fn lock_unmatched(mut self) -> Self {
        self.settings_mut().unmatched = UnmatchedRequests::Locked;
        self
    }

    /// Lets requests run **without the lock** while the store is unavailable. Two of them may then
    /// work at once; each is traced as a warning.
    ///
    /// Defaults to off: they are answered with 503.
    pub fn run_unlocked_if_unavailable(mut self) -> Self {
        self.settings_mut().on_unavailable = OnUnavailable::RunUnlocked;
        self
    }

    /// Answers what is not let through by `answer`, in place of the layer's own answers. Start from
    /// [`Rejection::response`] to change only a part of them.
    ///
    /// Defaults to [the layer's own answers](super#answers).
    pub fn on_rejected<F, B>(mut self, answer: F) -> Self
    where
        F: Fn(&Rejection) -> Response<B> + Send + Sync + 'static,
        B: Into<Bytes>,
    {
        self.settings_mut().answer =
            Some(Arc::new(move |rejection| answer(rejection).map(Into::into)));
        self
    }

    /// Names the lock's key and its holder in answers, for services whose clients may know them.
    ///
    /// Defaults to off.
    pub fn disclose_key_and_owner(mut self) -> Self {
        self.settings_mut().disclosure = Disclosure::KeyAndOwner;
        self
    }

    /// Tells at start whether the settings can work, those of the client included.
    ///
    /// # Errors
    ///
    /// `Config`: a setting cannot work; the text names it.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use distlock::LockClient;
    /// use distlock::layer::LockLayer;
    ///
    /// let locks = LockClient::in_memory();
    /// let layer = LockLayer::new(&locks, "jobs:nightly").lease(Duration::from_millis(1));
    /// assert!(layer.check().is_err());
    /// ```
    pub fn check(&self) -> Result<(), LockError> {
        self.settings.check()
    }

    /// Tells at start whether the key can be made on the route with this `path`, as it is given to axum's
    /// `Router::route`. Otherwise the first request there tells it, by 500.
    ///
    /// # Errors
    ///
    /// `Config`: the path lacks a parameter of the key; the text names those that it has.
    ///
    /// ```
    /// # #[cfg(feature = "axum")] {
    /// use distlock::LockClient;
    /// use distlock::layer::LockLayer;
    ///
    /// let locks = LockClient::in_memory();
    /// let layer = LockLayer::new(&locks, "stock:lock:<skuid as u64>");
    /// let error = layer.check_path("/skus/{sku_id}/deduct").unwrap_err();
    /// assert!(error.to_string().contains("did you mean `<sku_id>`?"));
    /// # }
    /// ```
    pub fn check_path(&self, path: &str) -> Result<(), LockError> {
        match &self.settings.key {
            KeySource::Function(_) => Ok(()),
            KeySource::Template(key) => key.check_path(path),
        }
    }

    fn from_source(client: &LockClient, key: KeySource) -> Self {
        Self { settings: Arc::new(LayerSettings::new(client, key)) }
    }

    fn settings_mut(&mut self) -> &mut LayerSettings {
        Arc::make_mut(&mut self.settings)
    }
}

impl<S> Layer<S> for LockLayer {
    type Service = LockService<S>;

    fn layer(&self, inner: S) -> LockService<S> {
        LockService::new(inner, Arc::clone(&self.settings))
    }
}

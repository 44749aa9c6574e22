//! What every store can be told, and in the same words.

/// The default timeout for connecting and for a call.
pub(crate) const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Declares a store's `Config`: the given fields, and `password`, the timeouts,
/// `acknowledged`, `activity`, `placement`, `clock` and `random`. `Config::new` takes the required
/// fields.
macro_rules! config {
    (
        $(#[$doc:meta])*
        required { $($(#[$about:meta])* $field:ident: $type:ty,)+ }
        optional { $($(#[$note:meta])* $option:ident: $kind:ty = $default:expr,)+ }
    ) => {
        $(#[$doc])*
        #[derive(Clone)]
        pub struct Config {
            $($(#[$about])* pub(super) $field: $type,)+
            $($(#[$note])* pub(super) $option: $kind,)+
            pub(super) password: Option<$crate::backend::common::login::password::Password>,
            pub(super) connect_timeout: std::time::Duration,
            pub(super) call_timeout: std::time::Duration,
            pub(super) idle_timeout: Option<std::time::Duration>,
            pub(super) acknowledged: $crate::backend::common::warnings::Acknowledged,
            /// That of the store which is opened with it, after `activated`.
            pub(super) activity: $crate::backend::common::clients::activity::Activity,
            pub(super) placement: $crate::runtime::Placement,
            pub(super) clock: $crate::clock::Clock,
            pub(super) random: $crate::random::Random,
        }

        impl Config {
            pub(super) fn new($($field: $type),+) -> Self {
                Self {
                    $($field,)+
                    $($option: $default,)+
                    password: None,
                    connect_timeout: $crate::backend::common::settings::setters::TIMEOUT,
                    call_timeout: $crate::backend::common::settings::setters::TIMEOUT,
                    idle_timeout: None,
                    acknowledged: Default::default(),
                    activity: Default::default(),
                    placement: $crate::runtime::Placement::Background,
                    clock: $crate::clock::Clock::system(),
                    random: $crate::random::Random::system(),
                }
            }

            /// Replaces the URL's password, if the client has one of its own.
            pub(crate) fn with_password_source(
                mut self,
                password: Option<$crate::backend::common::login::password::Password>,
            ) -> Self {
                self.password = password.or(self.password);
                self
            }

            pub(crate) fn with_placement(mut self, placement: $crate::runtime::Placement) -> Self {
                self.placement = placement;
                self
            }

            /// Takes the URL options that all stores have.
            fn with_common(mut self, url: &mut Url<'_>) -> Result<Self, Failure> {
                self.connect_timeout = url.connect_timeout()?.unwrap_or(self.connect_timeout);
                self.idle_timeout = url.idle_timeout()?;
                self.acknowledged = $crate::backend::common::warnings::Acknowledged::from_url(url)?;
                url.prefix()?.iter().try_fold(self, |it, prefix| it.with_prefix(prefix))
            }

            /// The same for a store that is being opened, which shares no activity with others.
            pub(super) fn activated(mut self) -> Self {
                let clock = self.clock.clone();
let acknowledged = self.acknowledged.clone();
                let runtime = self.placement.runtime(&clock);
                if let Some(caller) = runtime.as_ref().and_then($crate::runtime::current_besides) {
                    self.password = self.password.map(|it| it.called_on(caller));
                }
                self.activity =
                    $crate::backend::common::clients::activity::Activity::new(clock, self.idle_timeout, acknowledged, runtime);
                self
            }

            /// Opens a store with the [activated](Self::activated) config, on the store's runtime.
            pub(super) async fn open<F: Future + Send>(
                self,
                open: impl FnOnce(Self) -> F + Send,
            ) -> F::Output {
                let config = self.activated();
                let activity = config.activity.clone();
                $crate::runtime::boxed(activity.runtime(), async { open(config).await }).await
            }

            /// Closes the connections of a client that has held, awaited and asked nothing for this
            /// long, at least a second. By default they stay open. The next call reconnects.
            #[must_use]
            pub fn with_idle_timeout(mut self, timeout: std::time::Duration) -> Self {
                self.idle_timeout = Some(timeout.max(std::time::Duration::from_secs(1)));
                self
            }

            $crate::backend::common::settings::setters::setters!(connect_timeout call_timeout random);
        }

        impl std::fmt::Debug for Config {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct("Config")
                    .field("address", &self.to_string())
                    .field("prefix", &self.prefix)
                    .field("connect_timeout", &self.connect_timeout)
                    .field("call_timeout", &self.call_timeout)
                    .finish_non_exhaustive()
            }
        }
    };
}

/// Setters of a `Config`, over fields of the same names.
macro_rules! setters {
    ($($field:ident)+) => { $($crate::backend::common::settings::setters::setters!(@$field);)+ };
    (@prefix) => {
        /// What the names begin with in the store; by default nothing.
        ///
        /// # Errors
        ///
        /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid): it has a control character, or more
        /// than 256 bytes.
        pub fn with_prefix(mut self, prefix: &str) -> Result<Self, $crate::backend::Failure> {
            if prefix.contains(char::is_control) || prefix.len() > 256 {
                return Err($crate::backend::Failure::invalid(
                    "the prefix has a control character or more than 256 bytes",
                ));
            }
            self.prefix = prefix.into();
            Ok(self)
        }
    };
    (@connect_timeout) => {
        /// How long connecting may take; by default 5 s.
        #[must_use]
        pub const fn with_connect_timeout(mut self, limit: std::time::Duration) -> Self {
            self.connect_timeout = limit;
            self
        }
    };
    (@call_timeout) => {
        /// How long the store may take to answer a call, with all that is tried for it; by default
        /// 5 s.
        #[must_use]
        pub const fn with_call_timeout(mut self, limit: std::time::Duration) -> Self {
            self.call_timeout = limit;
            self
        }
    };
    (@clock) => {
        /// The clock of this process: for tests in virtual time.
        #[must_use]
        pub fn with_clock(mut self, clock: $crate::clock::Clock) -> Self {
            self.clock = clock;
            self
        }
    };
    (@machine) => {
        /// Another name for this machine, so that a test can be several.
        #[must_use]
        pub fn with_machine(mut self, machine: &str) -> Self {
            self.machine = Some(machine.into());
            self
        }

        pub(super) fn settings(&self) -> $crate::backend::register::Settings {
            $crate::backend::register::Settings::new()
                .with_prefix(&self.prefix)
                .with_clock(self.clock.clone())
                .with_random(self.random.clone())
                .with_activity(self.activity.clone())
                .on_machine(self.machine.clone())
        }
    };
    (@login) => {
        /// The user to log in as.
        #[must_use]
        pub fn with_username(mut self, username: impl Into<String>) -> Self {
            self.username = Some(username.into());
            self
        }

        $crate::backend::common::settings::setters::setters!(password);
    };
    (@password) => {
        /// The password to log in with.
        #[must_use]
        pub fn with_password(mut self, password: impl Into<String>) -> Self {
            self.password = Some($crate::backend::common::login::password::Password::fixed(password));
            self
        }

        /// As [`ClientBuilder::password_file`](crate::ClientBuilder::password_file).
        #[must_use]
        pub fn with_password_file(mut self, path: impl Into<std::path::PathBuf>) -> Self {
            self.password = Some($crate::backend::common::login::password::Password::file(path));
            self
        }

        /// As [`ClientBuilder::password_callback`](crate::ClientBuilder::password_callback).
        #[must_use]
        pub fn with_password_callback<F, E>(
            mut self,
            callback: impl Fn() -> F + Send + Sync + 'static,
        ) -> Self
        where
            F: Future<Output = Result<String, E>> + Send + 'static,
            E: Into<Box<dyn std::error::Error + Send + Sync>>,
        {
            self.password = Some($crate::backend::common::login::password::Password::callback(callback));
            self
        }
    };
    (@random) => {
        /// Where random bits come from: for tests that replay.
        #[must_use]
        pub fn with_random(mut self, random: $crate::random::Random) -> Self {
            self.random = random;
            self
        }
    };
}

pub(crate) use {config, setters};

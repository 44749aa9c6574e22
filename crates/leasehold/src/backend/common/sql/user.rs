//! The user of a SQL connection. A rotation can revoke its privileges and leave the connection open.

use std::time::Duration;

use crate::backend::common::{
    clients::activity::Activity,
    login::password::{self, Password},
};

/// The user that a connection has logged in as.
#[derive(Clone, Debug)]
pub(crate) struct LoginUser {
    pub(crate) name: String,
    /// It came with the password, and not from the URL or a pool's settings.
    pub(crate) is_from_source: bool,
}

impl LoginUser {
    /// Whether a new connection would have another user. `configured` is that of the URL or pool.
    /// A `source` that gives only passwords is not called.
    pub(crate) async fn is_rotated(
        &self,
        configured: String,
        source: Option<&Password>,
        timeout: Duration,
        activity: &Activity,
    ) -> bool {
        let source = source.filter(|_| self.is_from_source);
        let current = password::current_credentials(source, timeout, activity).await;
        current.is_ok_and(|it| it.and_then(|it| it.user).unwrap_or(configured) != self.name)
    }
}

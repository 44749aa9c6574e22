//! Exchanges the password for an auth token.

use std::time::Duration;

use tokio::time::timeout;
use tonic::Request;

use super::{Members, Ticket, lock};
use crate::{
    backend::{
        Failure,
        common::{password, tls},
        etcd::{
            failure,
            retry::Outcome,
            rpc,
            wire::{LoginRequest, LoginResponse},
        },
        hedge,
    },
    error::ErrorKind,
};

impl Members {
    /// Logs in anew before the next call.
    pub(in crate::backend::etcd) fn log_out(&self) {
        *lock(&self.ticket) = None;
    }

    /// Logs in if there is a user, so that concurrent first calls do not each log in.
    pub(in crate::backend::etcd) async fn first_login(&self) -> Result<(), Failure> {
        self.fetch_password().await?;
        let once = |limit| async move {
            self.request((), limit).await?;
            Ok(Ok(((), lock(&self.in_use).route)))
        };
        self.retrying(once).await?;
        Ok(())
    }

    /// Asks the password's source, which may take up to the connect timeout.
    async fn fetch_password(&self) -> Result<String, Failure> {
        let (source, activity) = (self.config.password.as_ref(), &self.config.activity);
        let password = password::current(source, self.config.connect_timeout, activity).await?;
        lock(&self.password).clone_from(&password);
        Ok(password.unwrap_or_default())
    }

    /// Tokens expire while the connection lives. So that a slow source costs no lock then, a holder
    /// asks it only once the last password is refused. Others ask it first.
    pub(super) async fn log_in(&self, user: &str, limit: Duration) -> Result<Ticket, Failure> {
        let (last, mut refused, mut _turn) = (lock(&self.password).clone(), None, None);
        if !self.config.activity.is_holding() {
            // Concurrent requests share one login, unless that is slow.
            _turn = timeout(hedge::DELAY, self.login_turn.lock()).await.ok();
            if let Some(ticket) = lock(&self.ticket).clone() {
                return Ok(ticket);
            }
        } else if let Some(last) = last {
            match self.attempt(user, &last, limit).await {
                Err(it) if it.kind() == ErrorKind::Denied => refused = Some((last, it)),
                done => return done,
            }
        }
        let password = self.fetch_password().await?;
        match refused {
            Some((last, failure)) if last == password => Err(failure),
            _ => self.attempt(user, &password, limit).await,
        }
    }

    /// Logs in, unless logins are backing off. All members have the same users.
    async fn attempt(
        &self,
        user: &str,
        password: &str,
        limit: Duration,
    ) -> Result<Ticket, Failure> {
        let current = async { Some(password.into()) };
        let attempt = self.config.activity.admit_login("etcd", current).await?;
        let ticket = self.authenticate(user, password, limit).await;
        // A member that fails its TLS handshake says nothing about the others.
        if !ticket
            .as_ref()
            .is_err_and(|it| tls::refusal_in(it.message()).is_some())
        {
            attempt.finish(password, ticket.as_ref().err());
        }
        ticket
    }

    async fn authenticate(
        &self,
        user: &str,
        password: &str,
        limit: Duration,
    ) -> Result<Ticket, Failure> {
        let request = Request::new(LoginRequest {
            name: user.into(),
            password: password.into(),
        });
        let outcome: Outcome<LoginResponse> =
            self.unary(rpc::AUTHENTICATE, request, limit, drop).await;
        let answer = match outcome.map_err(|_| Failure::unavailable("the login timed out"))? {
            Ok((answer, _)) => answer.ticket,
            // The store has no users: all may do everything.
            Err(status) if status.message().contains("authentication is not enabled") => {
                String::new()
            }
            // Whatever became of it, the request proper was not sent.
            Err(status) => return Err(failure::unsent(&failure::from_status(&status).0)),
        };
        let mut ticket: Ticket = answer
            .parse()
            .map_err(|_| failure::garbage("a malformed auth token"))?;
        ticket.set_sensitive(true);
        *lock(&self.ticket) = Some(ticket.clone());
        Ok(ticket)
    }
}

//! Turns HTTP errors into failures that name the namespace, the verb or the credentials.

use std::{error::Error, iter::successors, time::Duration};

use super::{
    api::{Api, Reply, Request},
    health,
};
use crate::{
    backend::{
        Failure, Sent,
        common::{connection::tls, text::one_line},
    },
    error::ErrorKind,
};

pub(super) fn rejected(api: &Api, request: &Request<'_>, reply: &Reply) -> Failure {
    let server = api.server();
    let verb = request.verb;
    let status = reply.status;
    let origin = &api.session().access.origin.clone();
    let namespace = &api.namespace;
    let reason = reason(reply);
    let denied = |message| Failure::new(ErrorKind::Denied, Sent::No, message);
    match status {
        401 => denied(format!("{server} rejected the credentials of {origin}"))
            .with_hint("renew the token or the client certificate"),
        403 if reason.contains("system:anonymous") => {
            denied(format!("{server} got no credentials from {origin}"))
                .with_hint("give its user a token, a client certificate or an exec plugin")
        }
        403 => {
            let failure = denied(format!(
                "cannot {verb} Leases in the namespace {namespace:?}: {reason}"
            ));
            failure.with_hint(match reason.contains("cannot ") {
                true => format!(
                    "bind a Role in that namespace that allows {verb} on \
                     leases.coordination.k8s.io"
                ),
                false => "check the namespace's state, quota and admission policies".into(),
            })
        }
        429 => Failure::unavailable(format!("{server} throttled the request to {verb} a Lease"))
            .with_hint(health::throttling().fix),
        408 | 410 | 500.. => {
            let message = format!("{server} failed to {verb} a Lease ({status}): {reason}");
            Failure::new(ErrorKind::Unavailable, request.effect(), message)
        }
        _ if reply.body["kind"] == "Status" => {
            Failure::invalid(format!("{server} refused to {verb} a Lease: {reason}"))
                .with_hint("check the cluster's admission policies, and the size of notes")
                .with_source(std::io::Error::other(format!("HTTP status {status}")))
        }
        _ => {
            let message = format!("{server} does not speak the Kubernetes API (status {status})");
            Failure::new(ErrorKind::Protocol, request.effect(), message)
                .with_hint(format!("check the server of {origin}"))
        }
    }
}

pub(super) fn starting(api: &Api, reply: &Reply) -> Failure {
    Failure::unavailable(format!("{} is not ready: {}", api.server(), reason(reply)))
        .with_hint("if it is not starting, check its /readyz and the Role")
}

pub(super) fn no_namespace(api: &Api) -> Failure {
    let namespace = &api.namespace;
    let server = api.server();
    Failure::invalid(format!("{server} has no namespace {namespace:?}"))
        .with_hint("create it, or name another: kubernetes://NAMESPACE")
}

pub(super) fn timed_out(api: &Api, limit: Duration, request: &Request<'_>, sent: Sent) -> Failure {
    let server = api.server();
    let verb = request.verb;
    let message = format!("{server} took over {limit:?} to {verb} a Lease");
    Failure::new(ErrorKind::Unavailable, sent, message)
        .with_hint("check the network, and the latency of the API server and its etcd")
}

pub(super) fn transport(api: &Api, request: &Request<'_>, error: reqwest::Error) -> Failure {
    let origin = api.session().access.origin.clone();
    if let Some(refusal) = tls::refusal(&error) {
        return refusal.with_hint(format!("check the server and the certificates of {origin}"));
    }
    if error.is_builder() {
        return Failure::invalid(format!("the token of {origin} has invalid characters"));
    }
    let first: &dyn Error = &error;
    let cause = successors(Some(first), |&it| it.source()).last();
    let cause = one_line(&cause.unwrap_or(first).to_string());
    if cause.contains("proxy authorization required") {
        return Failure::new(
            ErrorKind::Denied,
            Sent::No,
            "the HTTP proxy refused the login",
        )
        .with_hint("check the user and the password in proxy-url or HTTPS_PROXY");
    }
    let sent = match error.is_connect() {
        true => Sent::No,
        false => request.effect(),
    };
    let message = format!("{}: {cause}", api.server());
    Failure::new(ErrorKind::Unavailable, sent, message).with_source(error)
}

/// The server's own words.
fn reason(reply: &Reply) -> String {
    let text = reply.body["message"].as_str().or(reply.body.as_str());
    // They begin with the resource and its name, which leave no room for the user.
    let text = text.unwrap_or("");
    let text = text.split_once(" is forbidden: ").map_or(text, |it| it.1);
    one_line(text.trim())
}

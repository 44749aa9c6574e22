//! What the servers say of themselves that can cost a lock.

use std::time::Duration;

use super::session::{Session, Sessions, members};
use crate::backend::{
    Failure,
    health::{Check, Finding, Verdict},
};

const SESSION: Check = Check::new(
    "session",
    "a holder loses its locks when the servers are unavailable for longer than a guard is valid",
    "allow longer sessions: maxSessionTimeout on the servers, ?session_timeout= in the URL",
);
const WINDOW: Check = Check::new(
    "sync window",
    "two holders are possible if a partitioned server keeps answering for longer than this",
    "set ?sync_window= to the servers' (2 syncLimit + 1) tickTime",
);
const SERVERS: Check = Check::new(
    "servers",
    "an ensemble of two loses its quorum when either server fails",
    "run three servers, or one",
);
const SERVER: Check = Check::new(
    "server",
    "without a quorum, no lock can be acquired or renewed",
    "start the server, or check its log",
);

/// A guard that is valid for less than this is lost by a small hiccup.
const SHORT: Duration = Duration::from_secs(5);

/// What the session and the list of servers say.
pub(super) async fn examine(sessions: &Sessions) -> Result<Vec<Finding>, Failure> {
    let session = sessions.current().await?;
    let mut findings = vec![validity(&session)];
    let count = members(&session.client).await?;
    let (configured, window) = (sessions.config().sync_window, session.window());
    findings.push(match count {
        None => SERVERS.unknown("this user may not read the member list"),
        Some(0) if configured.is_none() && window.is_some() => {
            SERVERS.unknown("an ensemble, but this server lists no members")
        }
        Some(2) => SERVERS.risk("2"),
        Some(count) => SERVERS.good(count.max(1).to_string()),
    });
    findings.push(match (configured, window) {
        (Some(Duration::ZERO), _) if count > Some(1) => WINDOW.danger("set to 0 on an ensemble"),
        (Some(window), _) => WINDOW.good(format!("{window:?}, as configured")),
        (None, None) => WINDOW.good("none: the server is standalone"),
        (None, Some(window)) => {
            WINDOW.unknown(format!("estimated at {window:?}, assuming syncLimit=5"))
        }
    });
    let config = sessions.config();
    if config.servers.contains(',') {
        let limit = config.call_timeout / 2;
        let ((), answers) = session.ask_each(config, "/", limit, async {}).await;
        for (server, answer) in answers {
            let finding = match answer {
                Ok(_) => SERVER.good("reachable"),
                Err(it) => SERVER.risk(it.message()).caused_by(it.kind(), it.hint()),
            };
            findings.push(finding.at(server));
        }
    }
    Ok(findings)
}

fn validity(session: &Session) -> Finding {
    let (timeout, usable) = (session.timeout(), session.usable());
    let is_short = usable < SHORT;
    let verdict = if is_short {
        Verdict::Risk
    } else {
        Verdict::Good
    };
    let seen = format!("sessions last {timeout:?}, and a guard is valid for {usable:?} of that");
    SESSION.found(verdict, seen)
}

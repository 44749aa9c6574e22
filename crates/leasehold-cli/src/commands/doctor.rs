//! `leasehold doctor`

use leasehold::backend::{
    Finding,
    health::{Check, Verdict},
};
use serde_json::{Value, json};

use super::table::table;
use crate::{
    cli::Global,
    exit::{Exit, Problem},
    os,
    output::{self, Level, Reporter, escape},
    store::Store,
};

const CONNECTION: Check = Check::new(
    "connection",
    "no lock can be acquired",
    "check that the server is running, and its log",
);

const DESCENDANTS: Check = Check::new(
    "descendants",
    "a process that `run` cannot find keeps running after the lock is released",
    "make commands wait for what they start, and check fencing tokens",
);

/// Looks the store over.
///
/// # Errors
///
/// It is not clear which store is meant.
pub(crate) async fn run(global: &Global, reporter: &Reporter) -> Result<Exit, Problem> {
    let advice = output::events::collect_advice();
    let store = Store::find(global)?;
    let mut findings = match store.connect().await {
        Ok(client) => client.diagnose().await,
        Err(problem) => {
            let finding = CONNECTION.danger(&problem.message);
            vec![finding.caused_by(problem.kind(), problem.hint.as_deref())]
        }
    };
    // Advice that is no finding does not change the exit status.
    for advice in advice.try_iter() {
        if !findings.iter().any(|it| advice.ends_with(&it.to_string())) {
            reporter.say(Level::Warning, advice);
        }
    }
    if !os::FINDS_ALL_DESCENDANTS {
        findings.push(DESCENDANTS.unknown(
            "on this system, `run` can miss an orphan outside the command's own process group",
        ));
    }
    // The worst first: it is what somebody who was woken is looking for.
    findings.sort_by_key(|it| (it.is_acknowledged, std::cmp::Reverse(it.verdict)));
    let is_well = (findings.iter()).all(|it| it.verdict < Verdict::Risk || it.is_acknowledged);
    if global.json {
        let mut object = store.object();
        object.insert("healthy".into(), is_well.into());
        let findings: Vec<Value> = findings.iter().map(object_of).collect();
        object.insert("findings".into(), findings.into());
        output::json(object)?;
    } else {
        reporter.say(Level::Info, format!("checked {store}"));
        output::data(&text(&findings, global.verbose > 0))?;
    }
    Ok(if is_well { Exit::YES } else { Exit::NO })
}

/// What is wrong, each with its reason and its fix; then a line for all that is in order.
fn text(findings: &[Finding], whole: bool) -> String {
    let (wrong, good): (Vec<&Finding>, Vec<&Finding>) = findings
        .iter()
        .partition(|it| whole || it.verdict > Verdict::Good);
    let mut text = String::new();
    for finding in wrong {
        let (word, topic) = (word(finding.verdict), topic(finding));
        if finding.is_acknowledged {
            text.push_str("acknowledged ");
        }
        text.push_str(&format!("{word}: {topic}: {}\n", escape(&finding.seen)));
        text.push_str(&format!("  why   {}\n", finding.why));
        if finding.verdict > Verdict::Good {
            let fix = finding.fix.replace('\n', "\n        ");
            text.push_str(&format!("  fix   {fix}\n"));
        }
        text.push('\n');
    }
    if !good.is_empty() {
        let row = |it: &&Finding| [topic(it), escape(&it.seen)];
        let rows: Vec<[String; 2]> = good.iter().map(row).collect();
        text.push_str(&table("", ["PASSED", "DETAILS"], &rows));
    }
    text
}

/// What was looked at, and at which server.
fn topic(finding: &Finding) -> String {
    match &finding.place {
        Some(place) => format!("{} at {}", finding.topic, escape(place)),
        None => finding.topic.into(),
    }
}

const fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Good => "good",
        Verdict::Unknown => "unknown",
        Verdict::Risk => "risk",
        _ => "danger",
    }
}

fn object_of(finding: &Finding) -> Value {
    json!({
        "verdict": word(finding.verdict),
        "topic": finding.topic,
        "place": finding.place,
        "seen": finding.seen,
        "why": finding.why,
        "mend": finding.fix,
        "acknowledged": finding.is_acknowledged,
    })
}

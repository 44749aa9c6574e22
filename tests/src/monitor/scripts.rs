//! What a call of a script asked for, and what the script did.

use leasehold::backend::redis::scripts;
use leasehold_testkit::history::{Manner, Message, Served, Wait};

use super::Step;

/// Each lock that a step was about.
pub(super) fn served(step: &Step) -> Vec<Served> {
    let Some((name, keys, arguments)) = call(&step.words) else {
        return Vec::new();
    };
    let one = |owner: &str, message| vec![about(step, &keys[0], keys, owner, message)];
    match (name, keys, arguments) {
        // These two do nothing about a lock that is not free, and another call follows.
        ("take_free", ..) => {
            let (owners, ttls) = arguments.split_at(arguments.len() / 2);
            let taken = keys
                .iter()
                .zip(owners)
                .zip(ttls)
                .filter_map(|((lock, owner), ttl)| {
                    let value = step.did("SET", lock).find(|it| it[0].starts_with(owner))?;
                    let message = Message::Acquire {
                        manner: Manner::Exclusive,
                        ttl: number(ttl),
                        wait: None,
                    };
                    let mut served = about(step, lock, keys, owner, message);
                    served.token = Some(number(split(&value[0]).1));
                    Some(served)
                });
            taken.collect()
        }
        ("drop_free", ..) => {
            let pairs = keys.iter().zip(arguments);
            let dropped = pairs.filter(|(lock, _)| step.did("DEL", lock).next().is_some());
            let served =
                dropped.map(|(lock, owner)| about(step, lock, keys, owner, Message::Release));
            served.collect()
        }
        ("acquire", _, [owner, demand @ ..]) => {
            let mut served = one(owner, acquire(demand));
            served[0].hears = !demand[6].is_empty();
            served
        }
        ("release", _, [owner, _]) => one(owner, Message::Release),
        ("renew", ..) => {
            let renewals = keys.iter().zip(arguments.chunks(2)).map(|(lock, pair)| {
                let (owner, token) = split(&pair[0]);
                let (token, ttl) = (number(token), number(&pair[1]));
                about(step, lock, keys, owner, Message::Renew { token, ttl })
            });
            renewals.collect()
        }
        ("renew_shared", ..) => {
            let locks = keys.iter().step_by(2);
            let renewals = locks.zip(arguments.chunks(4)).map(|(lock, four)| {
                let (token, ttl) = (number(split(&four[0]).1), number(&four[3]));
                about(step, lock, keys, &four[1], Message::Renew { token, ttl })
            });
            renewals.collect()
        }
        ("inspect" | "rights", ..) => Vec::new(),
        _ => panic!("{name} is not known here: {:?}", step.words),
    }
}

/// The script's name, its keys and its arguments.
fn call(words: &[String]) -> Option<(&'static str, &[String], &[String])> {
    let [command, script, count, rest @ ..] = words else {
        return None;
    };
    let called = scripts().into_iter().find(|it| match command.as_str() {
        "EVALSHA" => it.sha() == script,
        // As it is shown: with the line ends escaped.
        "EVAL" => script.starts_with(&format!("-- {}.lua ", it.name())),
        _ => false,
    })?;
    let (keys, arguments) = rest.split_at(count.parse().ok()?);
    Some((called.name(), keys, arguments))
}

fn acquire(demand: &[String]) -> Message {
    let [
        mode,
        limit,
        weight,
        ttl,
        hold,
        wait,
        _,
        patience,
        ticket,
        seq,
    ] = demand
    else {
        panic!("{demand:?}");
    };
    assert_eq!(hold, "0", "a minimum hold is not written down");
    let manner = match (mode.as_str(), number(limit)) {
        ("x", _) => Manner::Exclusive,
        (_, 0) => Manner::Read,
        (_, limit) => Manner::Permit {
            limit: u32::try_from(limit).expect("a limit"),
            weight: weight.parse().expect("a weight"),
        },
    };
    let wait = (wait == "1").then(|| Wait {
        seq: seq.parse().expect("a number"),
        ticket: Some(number(ticket)).filter(|ticket| *ticket > 0),
        patience: number(patience),
    });
    let ttl = number(ttl);
    Message::Acquire { manner, ttl, wait }
}

/// What a step did about `lock`.
fn about(step: &Step, lock: &str, keys: &[String], owner: &str, message: Message) -> Served {
    let name = lock.strip_prefix("lock:").expect("the usual prefix");
    let companion = |what: &str| {
        let end = format!("}}~{what}");
        keys.iter().find(|key| key.ends_with(&end))
    };
    let [fence, queue, held] = [
        "fence".into(),
        format!("queue:{name}"),
        format!("held:{name}"),
    ]
    .map(|it| companion(&it));
    let minted = fence.and_then(|key| step.did("SET", key).last());
    let mut queued = queue.into_iter().flat_map(|key| step.did("ZADD", key));
    let mut served = Served {
        name: name.into(),
        owner: owner.into(),
        message,
        micros: step.micros,
        ticket: queued.find(|it| it[1] == owner).map(|it| number(&it[0])),
        token: minted.map(|it| number(&it[0])),
        lengthened: step.did("PEXPIRE", lock).next().is_some(),
        ..Served::default()
    };
    let alone = step.did("SET", lock).filter(|it| !it[0].starts_with('~'));
    served.seated = alone.map(|it| split(&it[0]).0.to_owned()).collect();
    for (key, member) in held
        .iter()
        .flat_map(|key| step.did("ZADD", key).map(move |it| (key, &it[1])))
    {
        // Taken out and put back, its lease became longer.
        if step.did("ZREM", key).any(|it| it[0] == *member) {
            served.lengthened |= split(member).0 == owner;
        } else {
            served.seated.push(split(member).0.to_owned());
        }
    }
    served.lengthened &= matches!(message, Message::Renew { .. });
    // Only a grant proves a listener: other news is published without checking for one.
    let was_granted = |channel| {
        step.did("PUBLISH", channel)
            .any(|it| granted(&it[0]).is_some())
    };
    for words in &step.inner {
        match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["PUBLISH", _, news] => served.told.extend(granted(news)),
            ["PUBSUB", _, channel] if !was_granted(channel) => {
                let client = channel.rsplit(':').next().unwrap_or_default();
                served.deaf.push(client.to_owned());
            }
            _ => {}
        }
    }
    served
}

impl Step {
    /// What follows the key in each command of this kind that the script gave.
    fn did<'a>(&'a self, command: &'a str, key: &'a str) -> impl Iterator<Item = &'a [String]> {
        self.inner.iter().filter_map(move |words| match &words[..] {
            [first, second, rest @ ..] if first == command && second == key => Some(rest),
            _ => None,
        })
    }
}

/// Who was told that it has the lock, and for which attempt.
fn granted(news: &str) -> Option<(String, u32)> {
    let words: Vec<&str> = news.split(' ').collect();
    let ["granted", _, seq, owner, ..] = words[..] else {
        return None;
    };
    Some((owner.to_owned(), seq.parse().ok()?))
}

/// An owner, which ends in `;`, and what is behind it.
fn split(text: &str) -> (&str, &str) {
    text.split_at(text.rfind(';').map_or(0, |at| at + 1))
}

fn number(text: &str) -> u64 {
    text.parse()
        .unwrap_or_else(|_| panic!("{text:?} is no number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_published_grant_shows_that_a_client_listens() {
        let deaf = |news| {
            let inner = [["PUBSUB", "NUMSUB", "to:c"], ["PUBLISH", "to:c", news]];
            let step = Step {
                micros: 0,
                end_micros: 0,
                words: Vec::new(),
                inner: inner.map(|it| it.map(String::from).into()).into(),
            };
            about(&step, "lock:x", &[], "holder", Message::Release).deaf
        };
        assert_eq!(deaf("again waiter"), ["c"]);
        assert!(deaf("granted 7 0 waiter x").is_empty());
    }
}

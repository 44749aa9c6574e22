//! The table on a terminal: keys, looks at the store, and leases that are ended.

use std::{io, time::Duration};

use leasehold::{Client, Holder};
use tokio::sync::mpsc;

use super::table::{KeyAction, Table};
use crate::{
    commands::eviction,
    exit::{Exit, Problem},
    output::{Key, Screen, escape, lock},
    reader::Reader,
    store::Store,
};

/// How often what is left of each lease is counted down.
const TICK: Duration = Duration::from_millis(250);

pub(super) async fn run(reader: Reader, client: Client, store: &Store) -> Result<Exit, Problem> {
    let refused = |error: io::Error| Problem::usage(format!("cannot use the terminal: {error}"));
    let mut table = Table::new(store);
    let mut looks = reader.start();
    let (messages, mut heard) = mpsc::unbounded_channel::<String>();
    let clock = client.clock();
    let (screen, mut keys) = Screen::open().map_err(refused)?;
    loop {
        let now = clock.now();
        let tick = now.after(TICK);
        screen
            .show(&table.lines(Screen::size(), now))
            .map_err(refused)?;
        tokio::select! { biased;
            key = keys.recv() => match table.press(key.unwrap_or(Key::Escape)) {
                KeyAction::Nothing => {}
                KeyAction::Quit => return Ok(Exit::YES),
                KeyAction::End(name, holder) => {
                    tokio::spawn(end(client.clone(), name, holder, messages.clone()));
                }
            },
            Some(text) = heard.recv() => table.tell(text),
            Some(look) = looks.recv() => table.take(look),
            () = clock.sleep_until(tick) => {}
        }
    }
}

/// Ends the lease of `holder`, and tells what comes of it.
async fn end(
    client: Client,
    name: String,
    holder: Holder,
    messages: mpsc::UnboundedSender<String>,
) {
    let say = |text| drop(messages.send(text));
    let meanwhile = |_, text| say(text);
    let ended = eviction::evict(&client, &name, &holder, &meanwhile).await;
    say(match ended {
        Ok(true) => format!("{}: force-released {holder}", lock(&name)),
        Ok(false) => format!("{}: {holder} did not hold it", lock(&name)),
        Err(error) => escape(&error.to_string()),
    });
}

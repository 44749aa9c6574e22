//! A holder is paused past its TTL. Its stale write succeeds without fencing and fails with it.
//!
//! `cargo run -p leasehold --example paused_holder`

#![allow(clippy::print_stdout)] // an example prints

use std::{error::Error, time::Duration};

use leasehold::{
    Client, Lock, Renew,
    fence::{Claim, Fence, memory::Memory},
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::connect("memory:").await?;
    // A paused process does not renew.
    let short = client.lock("balance").with_ttl(Duration::from_secs(1));
    let (a, b) = (short.with_renew(Renew::Never), client.lock("balance"));
    without_fencing(&a, &b).await?;
    with_fencing(&a, &b).await
}

async fn without_fencing(a: &Lock, b: &Lock) -> Result<(), Box<dyn Error>> {
    let mut balance = 100;

    let _a = a.acquire().await?;
    let read_by_a = balance; // A pauses here

    let b = b.acquire().await?; // granted when A's lease expires
    balance += 50;
    b.release().await?;
    assert_eq!(balance, 150);

    balance = read_by_a + 10; // A resumes
    println!(
        "without fencing: A's stale write succeeded, the balance is {balance} and B's deposit is lost"
    );
    Ok(())
}

async fn with_fencing(a: &Lock, b: &Lock) -> Result<(), Box<dyn Error>> {
    let bank = Memory::default();

    let a = a.acquire().await?;
    let mut account_of_a = bank.claim("balance", &a).await?;
    account_of_a.write(b"100").await?; // A pauses here

    let b = b.acquire().await?;
    let mut account_of_b = bank.claim("balance", &b).await?; // A's token is stale from now on
    account_of_b.write(b"150").await?;
    b.release().await?;

    let late = account_of_a.write(b"110").await; // A resumes
    assert!(late.is_err_and(|error| error.is_stale()));
    let balance = String::from_utf8(account_of_b.read().await?)?;
    assert_eq!(balance, "150");
    println!("with fencing: A's stale write was rejected, the balance is {balance}");
    Ok(())
}

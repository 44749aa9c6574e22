use std::time::Duration;

use leasehold::{Client, Guard};

async fn send_invoice(_guard: &Guard) -> leasehold::Result<()> {
    println!("sending the invoice");
    tokio::time::sleep(Duration::from_secs(10)).await;
    Ok(())
}

#[tokio::main]
async fn main() -> leasehold::Result<()> {
    let client = Client::connect("redis://127.0.0.1:6379").await?;
    let lock = client.lock("invoices/42").with_wait(Duration::from_secs(5));
    match lock.run_fallible(send_invoice).await {
        Ok(()) => println!("done"),
        Err(error) if error.kind().is_busy() => println!("gave up: {error}"),
        Err(error) => return Err(error),
    }
    Ok(())
}

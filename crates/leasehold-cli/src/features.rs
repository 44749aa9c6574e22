//! What this program has only if it was built with it: some stores, and the page.

use crate::exit::Problem;

/// Refuses the URL of a store that was left out, and says how to add it.
///
/// # Errors
///
/// It was left out.
pub(crate) fn check(url: &str) -> Result<(), Problem> {
    let scheme = url.split([':', '+']).next().unwrap_or_default();
    let feature = match scheme {
        "s3" | "gs" | "az" if !cfg!(feature = "bucket") => "bucket",
        "etcd" | "etcds" if !cfg!(feature = "etcd") => "etcd",
        "kubernetes" if !cfg!(feature = "kubernetes") => "kubernetes",
        "mysql" | "mariadb" if !cfg!(feature = "mysql") => "mysql",
        "postgres" | "postgresql" if !cfg!(feature = "postgres") => "postgres",
        "zookeeper" | "zookeepers" if !cfg!(feature = "zookeeper") => "zookeeper",
        _ => return Ok(()),
    };
    Err(missing(&format!("the store for {scheme}: URLs"), feature))
}

/// That `what` was left out, and how to add it.
pub(crate) fn missing(what: &str, feature: &str) -> Problem {
    let message = format!("this leasehold was built without {what}");
    Problem::usage(message).hint(format!(
        "in a clone of its source: cargo install --locked --path crates/leasehold-cli --features \
         {feature}"
    ))
}

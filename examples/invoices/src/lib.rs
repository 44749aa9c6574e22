//! A web service that charges each invoice once, whichever of its hosts is asked, and however
//! often.
//!
//! The lock keeps requests for one invoice apart. The fencing token makes PostgreSQL refuse one
//! that was stopped for so long that the lock has passed on.

use axum::{
    Router,
    extract::{Path, Request, State},
    http::{StatusCode, header::RETRY_AFTER},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::post,
};
use leasehold::{Client, Guard, fence::sqlx as fence};
use sqlx::PgPool;
use tracing::Instrument;

/// What the requests share.
#[derive(Clone, Debug)]
pub struct Service {
    locks: Client,
    database: PgPool,
}

impl Service {
    /// Begins with the tables that are needed.
    ///
    /// # Errors
    ///
    /// The database's.
    pub async fn start(locks: Client, database: PgPool) -> anyhow::Result<Self> {
        let mut connection = database.acquire().await?;
        fence::prepare(&mut *connection).await?;
        sqlx::query(
            "CREATE TABLE IF NOT EXISTS invoices (
                id bigint PRIMARY KEY, total bigint NOT NULL, charges int NOT NULL DEFAULT 0)",
        )
        .execute(&mut *connection)
        .await?;
        Ok(Self { locks, database })
    }

    /// The routes.
    pub fn router(self) -> Router {
        Router::new()
            .route("/invoices/{id}/charge", post(charge))
            .layer(middleware::from_fn(in_a_span))
            .with_state(self)
    }

    /// Charges the invoice `id` under `guard` unless that was done before, and answers its total.
    async fn charge(&self, id: i64, guard: &Guard) -> anyhow::Result<Option<i64>> {
        let mut connection = self.database.acquire().await?;
        // First of all: from here on the database refuses whoever held the lock before.
        let mut invoice = fence::claim(&mut *connection, guard.name().as_str(), guard).await?;
        let found = sqlx::query_as("SELECT total, charges FROM invoices WHERE id = $1")
            .bind(id)
            .fetch_optional(&mut **invoice)
            .await?;
        let Some((total, charges)): Option<(i64, i32)> = found else {
            return Ok(None);
        };
        if charges == 0 {
            sqlx::query("UPDATE invoices SET charges = charges + 1 WHERE id = $1")
                .bind(id)
                .execute(&mut **invoice)
                .await?;
        }
        invoice.commit().await?;
        Ok(Some(total))
    }
}

async fn charge(State(service): State<Service>, Path(id): Path<i64>) -> Result<String, Failure> {
    let total = service
        .locks
        .lock(format!("invoices/{id}"))
        .run_fallible(async |guard| service.charge(id, guard).await.map_err(Failure::Work))
        .await?;
    let total = total.ok_or(Failure::NoInvoice)?;
    Ok(format!("charged {total}\n"))
}

/// What a request is told that failed.
#[derive(Debug)]
enum Failure {
    NoInvoice,
    Lock(leasehold::Error),
    Work(anyhow::Error),
}

impl From<leasehold::Error> for Failure {
    fn from(error: leasehold::Error) -> Self {
        Self::Lock(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        match self {
            Self::NoInvoice => (StatusCode::NOT_FOUND, "no such invoice\n").into_response(),
            Self::Lock(error) if error.kind().is_busy() => {
                let again = [(RETRY_AFTER, "1")];
                (StatusCode::SERVICE_UNAVAILABLE, again, "being charged\n").into_response()
            }
            Self::Lock(error) => {
                tracing::error!(%error, hint = error.hint(), "no lock");
                StatusCode::SERVICE_UNAVAILABLE.into_response()
            }
            Self::Work(error) => {
                tracing::error!(error = format!("{error:#}"), "not charged");
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    }
}

/// The span in which the locks of a request tell their story.
async fn in_a_span(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let span = tracing::info_span!("request", method = %request.method(), path);
    next.run(request).instrument(span).await
}

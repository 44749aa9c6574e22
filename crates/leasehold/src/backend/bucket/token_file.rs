//! Token files of EKS Pod Identity, of AWS web identities and of Azure workload identities.
//!
//! `object_store` sends such a file as it is, and panics at a newline in a header. So it is given
//! an empty file, and the token is filled into its request here.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    },
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{AUTHORIZATION, HeaderValue};

use crate::backend::{
    Failure,
    common::{login::password::Password, settings::setters::TIMEOUT},
};

/// The options of `object_store` that name a token file.
pub(super) const OPTIONS: [(&str, Place); 3] = [
    ("container_authorization_token_file", Place::Header),
    ("web_identity_token_file", Place::Query),
    ("federated_token_file", Place::Form),
];

pub(super) const EMPTY_FILE: &str = if cfg!(windows) { "NUL" } else { "/dev/null" };

const FORM_FIELD: &str = "&client_assertion=";

/// Where a request for credentials has its token.
#[derive(Clone, Copy, Debug)]
pub(super) enum Place {
    Header,
    Query,
    Form,
}

/// A connector, or a client that it made, which fills in tokens.
#[derive(Debug)]
pub(super) struct WithTokens<T> {
    pub(super) inner: T,
    pub(super) files: Arc<[(Place, Password)]>,
}

impl<T: HttpConnector> HttpConnector for WithTokens<T> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(WithTokens {
            inner: self.inner.connect(options)?,
            files: Arc::clone(&self.files),
        }))
    }
}

#[async_trait]
impl HttpService for WithTokens<HttpClient> {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Some((place, file)) = self.files.iter().find(|it| it.0.is_empty_in(&request)) else {
            return self.inner.execute(request).await;
        };
        let failed = |failure: Failure| HttpError::new(HttpErrorKind::Unknown, failure);
        let token = file.get(TIMEOUT).await.map_err(failed)?;
        let token = token.trim();
        let filled = place.fill(&mut request, token);
        filled.ok_or_else(|| failed(invalid()))?;
        let response = self.inner.execute(request).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        // The body becomes the error message, and may quote the token.
        let (head, body) = response.into_parts();
        let body = String::from_utf8_lossy(&body.bytes().await?).replace(token, "***");
        let encoded = utf8_percent_encode(token, NON_ALPHANUMERIC).to_string();
        let body = body.replace(&encoded, "***");
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

impl Place {
    fn is_empty_in(self, request: &HttpRequest) -> bool {
        match self {
            Self::Header => request
                .headers()
                .get(AUTHORIZATION)
                .is_some_and(HeaderValue::is_empty),
            Self::Query => request
                .uri()
                .query()
                .is_some_and(|it| it.ends_with("&WebIdentityToken=")),
            Self::Form => form(request).is_some_and(|it| it.contains(&format!("{FORM_FIELD}&"))),
        }
    }

    /// `None` if `token` cannot be one.
    fn fill(self, request: &mut HttpRequest, token: &str) -> Option<()> {
        let mut header = HeaderValue::from_str(token)
            .ok()
            .filter(|it| !it.is_empty())?;
        header.set_sensitive(true);
        let encoded = utf8_percent_encode(token, NON_ALPHANUMERIC);
        match self {
            Self::Header => drop(request.headers_mut().insert(AUTHORIZATION, header)),
            Self::Query => {
                *request.uri_mut() = format!("{}{encoded}", request.uri()).parse().ok()?
            }
            Self::Form => {
                let filled =
                    form(request)?.replacen(FORM_FIELD, &format!("{FORM_FIELD}{encoded}"), 1);
                *request.body_mut() = filled.into();
            }
        }
        Some(())
    }
}

fn form(request: &HttpRequest) -> Option<&str> {
    str::from_utf8(request.body().as_bytes()?).ok()
}

fn invalid() -> Failure {
    Failure::invalid("the token file is blank, too long or has a control character")
        .with_hint("check the file that the AWS_…_TOKEN_FILE or AZURE_…_TOKEN_FILE variable names")
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use object_store::aws::AmazonS3Builder;

    use super::*;

    /// Records the URIs of requests, and rejects them with a quote.
    #[derive(Clone, Debug, Default)]
    struct Sts(Arc<Mutex<Vec<String>>>);

    impl HttpConnector for Sts {
        fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
            Ok(HttpClient::new(self.clone()))
        }
    }

    #[async_trait]
    impl HttpService for Sts {
        async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
            let uri = request.uri().to_string();
            let mut response = HttpResponse::new(format!("rejected: {uri}").into());
            *response.status_mut() = reqwest::StatusCode::BAD_REQUEST;
            self.0.lock().unwrap().push(uri);
            Ok(response)
        }
    }

    /// The other two places are tested through the CLI. This one requires HTTPS.
    #[tokio::test]
    async fn a_web_identity_token_is_sent_without_its_newline_and_never_shown() {
        let (file, sts) = (tempfile::NamedTempFile::new().unwrap(), Sts::default());
        std::fs::write(&file, "S3cr3t.a-b\r\n").unwrap();
        let store = AmazonS3Builder::new()
            .with_bucket_name("locks")
            .with_config("role_arn".parse().unwrap(), "role")
            .with_config(OPTIONS[1].0.parse().unwrap(), EMPTY_FILE)
            .with_http_connector(WithTokens {
                inner: sts.clone(),
                files: [(OPTIONS[1].1, Password::file(file.path()))].into(),
            });
        let store = store.build().unwrap();
        let error = store.credentials().get_credential().await.unwrap_err();
        let shown = format!("{error} {error:?}");
        assert!(
            shown.contains("Token=***") && !shown.contains("S3cr3t"),
            "{shown}"
        );
        assert!(sts.0.lock().unwrap()[0].ends_with("&WebIdentityToken=S3cr3t%2Ea%2Db"));
    }
}

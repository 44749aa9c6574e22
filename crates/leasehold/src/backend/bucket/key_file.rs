//! Google's JSON key file, which `object_store` reads only once. Here it follows a rotation.

use std::{env, fmt, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use leasehold_core::Instant;
use object_store::{
    CredentialProvider,
    gcp::{GcpCredential, GcpCredentialProvider, GoogleCloudStorageBuilder, GoogleConfigKey},
};
use tokio::sync::Mutex;

use super::provider::{check, refused};
use crate::{
    backend::{
        Failure,
        common::{connection::net, login::files, warnings},
    },
    clock::Clock,
};

/// How often the file is read, at most.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The credentials that `builder` selects.
pub(super) fn credentials(
    builder: GoogleCloudStorageBuilder,
) -> Result<GcpCredentialProvider, Failure> {
    let path = path(&builder);
    let Some(path) = path.clone().filter(|it| it.is_file()) else {
        // A pipe can be read only once.
        path.iter().try_for_each(|it| files::check_size(it))?;
        return build(&builder);
    };
    let text = files::read(&path)?;
    let json: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();
    if let Some(endpoint) = json["gcs_base_url"].as_str() {
        check("endpoint in the key file", endpoint)?;
    }
    let current = Mutex::new(Current {
        provider: build(&builder)?,
        text,
        read_at: Clock::system().now(),
    });
    Ok(Arc::new(KeyFile {
        path,
        builder,
        current,
    }))
}

/// The file that `builder` reads, in its order of preference.
fn path(builder: &GoogleCloudStorageBuilder) -> Option<PathBuf> {
    let get = |key| builder.get_config_value(&key);
    if get(GoogleConfigKey::ServiceAccountKey).is_some() {
        return None;
    }
    let named =
        get(GoogleConfigKey::ServiceAccount).or(get(GoogleConfigKey::ApplicationCredentials));
    named.map(PathBuf::from).or_else(|| {
        let (home, folder) = match cfg!(windows) {
            true => ("APPDATA", "gcloud"),
            false => ("HOME", ".config/gcloud"),
        };
        let folder = PathBuf::from(env::var_os(home)?).join(folder);
        Some(folder.join("application_default_credentials.json"))
    })
}

fn build(builder: &GoogleCloudStorageBuilder) -> Result<GcpCredentialProvider, Failure> {
    let store = builder.clone().build().map_err(refused)?;
    Ok(Arc::clone(store.credentials()))
}

struct KeyFile {
    path: PathBuf,
    builder: GoogleCloudStorageBuilder,
    current: Mutex<Current>,
}

struct Current {
    provider: GcpCredentialProvider,
    text: Vec<u8>,
    read_at: Instant,
}

impl KeyFile {
    async fn reload(&self, current: &mut Current) -> Result<(), Failure> {
        let (path, builder, old) = (
            self.path.clone(),
            self.builder.clone(),
            current.text.clone(),
        );
        let read = move || {
            let text = files::read(&path)?;
            let provider = (text != old).then(|| build(&builder)).transpose()?;
            Ok(provider.map(|provider| (provider, text)))
        };
        if let Some(changed) = net::off_runtime(read).await? {
            (current.provider, current.text) = changed;
        }
        Ok(())
    }
}

#[async_trait]
impl CredentialProvider for KeyFile {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let (mut current, now) = (self.current.lock().await, Clock::system().now());
        if now - current.read_at >= CHECK_EVERY {
            current.read_at = now;
            if let Err(error) = self.reload(&mut current).await {
                warnings::log_once(format!("using the last valid key file: {error}"));
            }
        }
        let provider = Arc::clone(&current.provider);
        drop(current);
        provider.get_credential().await
    }
}

/// Without the key.
impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyFile").field(&self.path).finish()
    }
}

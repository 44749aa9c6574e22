//! The parameters of one acquisition.

use std::time::Duration;

use leasehold_core::{Grant, Label, Mode, Name, Owner, Request, Ttl, lease::Renew};

use super::{held::Identity, story::Story};

/// What a caller asks for.
#[derive(Clone, Debug)]
pub(crate) struct Ask {
    pub(crate) name: Name,
    pub(crate) mode: Mode,
    pub(crate) ttl: Ttl,
    pub(crate) renew: Renew,
    pub(crate) min_hold: Option<Duration>,
    pub(crate) label: Label,
}

impl Ask {
    pub(super) fn request(&self, owner: &Owner) -> Request {
        let mut request = Request::new(self.name.clone(), owner.clone(), self.mode, self.ttl);
        request.min_hold = self.min_hold;
        request
    }

    pub(super) fn identity(&self, owner: Owner, grant: Grant, story: Story) -> Identity {
        Identity {
            name: self.name.clone(),
            owner,
            mode: self.mode,
            token: grant.token,
            min_hold: self.min_hold,
            renew: self.renew,
            story,
        }
    }

    /// How long a lease can live in the store that was granted and of which no one knows.
    pub(super) fn longest(&self) -> Duration {
        self.ttl.get().max(self.min_hold.unwrap_or_default())
    }
}

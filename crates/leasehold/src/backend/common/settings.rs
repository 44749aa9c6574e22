//! A store's URL and the setters of its `Config`.

pub(crate) mod address;
pub(crate) mod duration;
pub(crate) mod prefix;
pub(crate) mod setters;
pub(crate) mod url;

//! Names of locks as names of objects.
//!
//! A lock is one object in the folder, whatever characters its name has: `invoices/42` is
//! `invoices=2F42`, for a provider with a file system beneath could not have `invoices` beside
//! `invoices/42`. Such a provider allows 255 bytes between two slashes, so `=/` divides long names.

use std::fmt::Write;

use object_store::path::Path;

use crate::backend::Failure;

/// The object that is nobody's lock: no other one has a tilde in its name.
const CANARY: &str = "~canary";

/// What is written as `=XX`: what divides names here, and what providers advise against.
const ODD: &str = "=/\\{}^%`[]\"<>~#|*?&+";

/// After so many bytes a name is divided.
const PART: usize = 200;

/// So long can the name of an object be at every provider.
const LONGEST: usize = 1024;

/// The object of `key`.
pub(super) fn object(folder: &Path, key: &str) -> Result<Path, Failure> {
    let mut text = String::new();
    let mut part = 0;
    for letter in key.chars() {
        if part >= PART {
            text.push_str("=/");
            part = 0;
        }
        let before = text.len();
        // No part of a name is two dots, or hidden as files are that begin with one.
        if ODD.contains(letter) || part == 0 && letter == '.' {
            let _ = write!(text, "={:02X}", u32::from(letter));
        } else {
            text.push(letter);
        }
        part += text.len() - before;
    }
    let object = beneath(folder, &text)?;
    if object.as_ref().len() > LONGEST {
        let message = "the name is too long for an object in a bucket";
        let hint = "the limit is 1024 bytes with the folder; characters such as / count as three";
        return Err(Failure::invalid(message).with_hint(hint));
    }
    Ok(object)
}

/// What the objects of all keys with this `prefix` begin with, if that narrows a listing. It ends
/// before a divider, because providers differ in how they sort across slashes.
pub(super) fn stem(folder: &Path, prefix: &str) -> Option<String> {
    let object = object(folder, prefix).ok().filter(|_| !prefix.is_empty())?;
    let name = object.as_ref().strip_prefix(folder.as_ref())?;
    Some(format!("{folder}{}", name.split("=/").next()?))
}

/// An offset that sorts just before everything that begins with `stem`.
pub(super) fn before(stem: &str) -> Option<Path> {
    let mut text = stem.to_owned();
    let last = text.pop()?;
    let smaller = ('\0'..last).rfind(|it| *it != '/')?;
    Path::parse(format!("{text}{smaller}~")).ok()
}

/// The object that shows what the provider does with conditions.
pub(super) fn canary(folder: &Path) -> Result<Path, Failure> {
    beneath(folder, CANARY)
}

fn beneath(folder: &Path, text: &str) -> Result<Path, Failure> {
    Path::parse(format!("{folder}/{text}"))
        .map_err(|error| Failure::invalid("invalid object name").with_source(error))
}

/// The key whose object this is; `None` for the objects of others.
pub(super) fn key(folder: &Path, object: &Path) -> Option<String> {
    let text = object.as_ref().strip_prefix(folder.as_ref())?;
    let text = text.trim_prefix('/').replace("=/", "");
    if text.contains(['/', '~']) {
        return None;
    }
    let mut parts = text.split('=');
    let mut key = parts.next()?.to_owned();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        key.push(u8::from_str_radix(code, 16).ok()?.into());
        key.push_str(rest);
    }
    Some(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_can_be_read_in_the_bucket() {
        for (name, object_name) in [
            ("invoices/42", "locks/invoices=2F42"),
            ("..", "locks/=2E."),
            ("a=b c\u{e9}", "locks/a=3Db c\u{e9}"),
        ] {
            let folder = Path::from("locks");
            assert_eq!(object(&folder, name).unwrap().as_ref(), object_name);
            assert_eq!(canary(&folder).unwrap().as_ref(), "locks/~canary");
            assert_eq!(key(&folder, &canary(&folder).unwrap()), None);
        }
        let error = object(&Path::ROOT, &"/".repeat(512)).unwrap_err();
        assert!(error.to_string().contains("too long"), "{error}");
    }

    #[test]
    fn the_longest_object_name_is_accepted_with_and_without_a_folder() {
        for folder in ["", "locks"].map(Path::from) {
            let name = |letters| "/".repeat(320) + &"a".repeat(letters);
            let objects = (0..100).map_while(|it| object(&folder, &name(it)).ok());
            assert_eq!(objects.last().unwrap().as_ref().len(), 1024, "{folder}");
        }
    }

    proptest! {
        #[test]
        fn each_name_has_an_object_of_its_own(
            name in "[^\\p{Cc}~][^\\p{Cc}]{0,80}",
            folder in prop::sample::select(vec!["", "a", "a/b"]),
            times in 1..3_usize,
        ) {
            let folder = Path::parse(folder).unwrap();
            let name = name.repeat(times);
            let path = object(&folder, &name).unwrap();
            prop_assert!(path.as_ref().split('/').all(|part| part.len() < 256));
            for prefix in [&name[..name.chars().next().unwrap().len_utf8()], &name] {
                let stem = stem(&folder, prefix).unwrap();
                prop_assert!(path.as_ref().starts_with(&stem));
                prop_assert!(before(&stem).is_none_or(|it| it.as_ref() < stem.as_str()));
            }
            prop_assert_eq!(key(&folder, &path), Some(name));
        }
    }
}

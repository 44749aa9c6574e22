//! Validates the options that a user passed. None is ever ignored.

use std::time::Duration;

use serde_json::{Map, Value};

use crate::failure::{Failure, Result};

/// JSON has no infinity, so the packages send this number in its place.
const INFINITY: f64 = 1e308;

/// The host language, which determines how options are spelled and what unit numbers have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Language {
    /// `snake_case` and seconds.
    Python,
    /// `camelCase` and milliseconds.
    JavaScript,
    /// The same, but users pass a `Duration`.
    Java,
}

impl Language {
    pub(crate) fn spell(self, name: &str) -> String {
        match (self, name.split_once('_')) {
            (Self::JavaScript | Self::Java, Some((first, rest))) => {
                [first, &rest[..1].to_uppercase(), &self.spell(&rest[1..])].concat()
            }
            _ => name.into(),
        }
    }

    pub(crate) fn number(self, span: Duration) -> f64 {
        span.as_secs_f64() * self.unit().1
    }

    /// How users ask for a wait without a limit.
    pub(crate) const fn no_limit(self) -> &'static str {
        match self {
            Self::Python => "wait=math.inf",
            Self::JavaScript => "wait: Infinity",
            Self::Java => "withWait(ChronoUnit.FOREVER.getDuration())",
        }
    }

    const fn unit(self) -> (&'static str, f64) {
        match self {
            Self::Python => ("seconds", 1.0),
            Self::JavaScript | Self::Java => ("milliseconds", 1000.0),
        }
    }
}

/// A JSON object of options. `null` means that an option is not set.
pub(crate) struct Options(Language, Map<String, Value>);

impl Options {
    /// Parses `json`, which may contain only the `known` options.
    pub(crate) fn parse(language: Language, json: &str, known: &[&str]) -> Result<Self> {
        let given: Map<_, _> = serde_json::from_str(json).map_err(|_| {
            Failure::new(
                "invalid",
                "an option is not valid Unicode or is out of range",
            )
        })?;
        let known = || known.iter().map(|it| language.spell(it));
        if let Some(name) = given.keys().find(|name| known().all(|it| it != **name)) {
            let is_for_client = known().any(|it| it == "prefix");
            let advice = if is_for_client {
                advice(&given)
            } else {
                String::new()
            };
            let known = known().collect::<Vec<_>>().join(", ");
            let message = format!("unknown option {name:?}; {advice}the options are {known}");
            return Err(Failure::new("type", message));
        }
        Ok(Self(language, given))
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// The host keeps a function to itself, and passes an empty object in its place.
    pub(crate) fn is_function(&self, name: &str) -> bool {
        self.get(name).is_some_and(Value::is_object)
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<String>> {
        self.typed(name, "a string", |it| it.as_str().map(Into::into))
    }

    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>> {
        self.typed(name, "a boolean", Value::as_bool)
    }

    pub(crate) fn integer<T: TryFrom<u64>>(&self, name: &str) -> Result<Option<T>> {
        let number = self.typed(name, "an integer", |it| it.as_number()?.as_i128())?;
        let narrow = |it| T::try_from(u64::try_from(it).ok()?).ok();
        let refuse = || self.must_be("invalid", name, "positive and not too large");
        number.map(|it| narrow(it).ok_or_else(refuse)).transpose()
    }

    pub(crate) fn duration(&self, name: &str) -> Result<Option<Duration>> {
        let (unit, per_second) = self.0.unit();
        let refuse = |code| {
            let what = match self.0 {
                Language::Java => "a duration that is not negative".into(),
                _ => format!("a finite, non-negative number of {unit} or a string like \"5s\""),
            };
            self.must_be(code, name, &what)
        };
        let span = match self.get(name) {
            None => return Ok(None),
            Some(Value::Number(number)) => number
                .as_f64()
                .and_then(|it| Duration::try_from_secs_f64(it / per_second).ok()),
            // Without a unit, "5000" from the environment could mean either unit.
            Some(Value::String(text)) if text.trim().parse::<f64>().is_ok() => None,
            Some(Value::String(text)) => leasehold::backend::parse_duration(text).ok(),
            Some(_) => return Err(refuse("type")),
        };
        span.map(Some).ok_or_else(|| refuse("invalid"))
    }

    /// The option `wait`, the only duration that may be infinite.
    pub(crate) fn wait(&self) -> Result<Option<Duration>> {
        if self.get("wait").and_then(Value::as_f64) >= Some(INFINITY) {
            return Ok(Some(Duration::MAX));
        }
        self.duration("wait")
    }

    pub(crate) fn required_duration(&self, name: &str) -> Result<Duration> {
        self.duration(name)?
            .ok_or_else(|| self.must_be("type", name, "a duration"))
    }

    /// The value of the only alternative that is set, if any.
    pub(crate) fn one_of<T, const N: usize>(
        &self,
        choices: [(&str, Option<T>); N],
    ) -> Result<Option<T>> {
        let mut set = choices.into_iter().filter(|(_, value)| value.is_some());
        match (set.next(), set.next()) {
            (Some((one, _)), Some((other, _))) => {
                let (one, other) = (self.0.spell(one), self.0.spell(other));
                Err(Failure::new(
                    "invalid",
                    format!("cannot combine {one} with {other}"),
                ))
            }
            (first, _) => Ok(first.and_then(|(_, value)| value)),
        }
    }

    fn typed<T>(&self, name: &str, what: &str, read: fn(&Value) -> Option<T>) -> Result<Option<T>> {
        let read = |value| read(value).ok_or_else(|| self.must_be("type", name, what));
        self.get(name).map(read).transpose()
    }

    fn get(&self, name: &str) -> Option<&Value> {
        // Spelling allocates, and most calls have no options.
        let given = Some(&self.1).filter(|it| !it.is_empty())?;
        given.get(&self.0.spell(name)).filter(|it| !it.is_null())
    }

    /// Never quotes the value, which could be a password.
    fn must_be(&self, code: &str, name: &str, what: &str) -> Failure {
        Failure::new(code, format!("{} must be {what}", self.0.spell(name)))
    }
}

/// The next steps for a user who passed the options of a database driver to `connect`.
fn advice(given: &Map<String, Value>) -> String {
    const STEPS: [(&[&str], &str); 2] = [
        (
            &["host", "port", "db", "url", "socket", "connectionString"],
            "pass the address first, as a URL such as \"redis://HOST:PORT/DB\"; ",
        ),
        (
            &["keyPrefix", "key_prefix"],
            "use prefix, which replaces the default prefix: prefix plus name must equal the old \
             lock's full key, as \"app:lock:\" and \"report\" do for app:lock:report; ",
        ),
    ];
    STEPS
        .iter()
        .filter(|(names, _)| names.iter().any(|it| given.contains_key(*it)))
        .map(|(_, step)| *step)
        .collect()
}

//! Parses a cron expression, and explains a mistake in the terms of a crontab.

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};

use super::invalid;
use crate::error::Result;

const FIVE_FIELDS: &str = "give minute, hour, day of month, month and weekday, as in \
                           \"0 6 * * 1-5\", or @hourly, @daily, @weekly, @monthly or @yearly";

const QUARTZ_WEEKDAYS: &str = "Quartz and AWS count weekdays from Sunday = 1, but cron from \
                               Sunday = 0, so write names such as mon-fri";

/// An expression that lists every value of every field has about 400 bytes.
const MAX_LENGTH: usize = 1024;

struct Field {
    name: &'static str,
    first: usize,
    last: usize,
    values: &'static str,
    /// The names of its values, from the first.
    words: &'static str,
}

const FIELDS: [Field; 5] = [
    Field::new("minute", 0, 59, "0-59", ""),
    Field::new("hour", 0, 23, "0-23", ""),
    Field::new("day of month", 1, 31, "1-31", ""),
    Field::new(
        "month",
        1,
        12,
        "1-12 or jan-dec",
        "jan feb mar apr may jun jul aug sep oct nov dec",
    ),
    Field::new(
        "weekday",
        0,
        6,
        "0-7 or sun-sat",
        "sun mon tue wed thu fri sat",
    ),
];

pub(super) fn parse(fields: &[&str]) -> Result<croner::Cron> {
    let expression = fields.join(" ");
    if expression.len() > MAX_LENGTH {
        let message = format!("the cron expression is longer than {MAX_LENGTH} bytes");
        return Err(invalid(message, "use ranges and steps, as in 0-30/5"));
    }
    let refuse = |reason: &str, hint: &str| {
        let message = format!("invalid cron expression {expression:?}: {reason}");
        Err(invalid(message, hint))
    };
    match *fields {
        [zone, ..] if zone.contains("TZ=") => {
            let hint = "give the time zone separately, and only the five fields here";
            refuse("it contains a time zone", hint)
        }
        ["@reboot"] => {
            let hint = "use a plain lock for work at start-up";
            refuse("it is an event, not a schedule", hint)
        }
        ["@hourly" | "@daily" | "@midnight" | "@weekly" | "@monthly" | "@yearly" | "@annually"]
        | [_, _, _, _, _] => compile(fields).map_or_else(
            || {
                let (reason, hint) = explain(fields).unwrap_or_else(|| {
                    ("its fields cannot be combined".into(), FIVE_FIELDS.into())
                });
                refuse(&reason, &hint)
            },
            Ok,
        ),
        [alias, ..] if alias.starts_with('@') => refuse("unknown alias", FIVE_FIELDS),
        [_, _, _, _, _, _, ..] => {
            let reason = format!("it has {} fields instead of five", fields.len());
            let mut hint = "remove the seconds (the first field), the year, or the user and \
                            command; for a job that runs more often than every minute, use a period"
                .to_owned();
            // The weekday is the sixth field in Quartz, and the fifth in AWS.
            if has_quartz_weekdays(fields[3], fields[5])
                || has_quartz_weekdays(fields[2], fields[4])
            {
                hint = format!("{hint}; {QUARTZ_WEEKDAYS}");
            }
            refuse(&reason, &hint)
        }
        _ => refuse("it has fewer than five fields", FIVE_FIELDS),
    }
}

/// A warning about a valid expression that probably means something else to its author.
pub(super) fn advice(expression: &str) -> Option<String> {
    let fields: Vec<_> = expression.split(' ').collect();
    if matches!(fields[..], [_, _, day, _, weekday] if has_quartz_weekdays(day, weekday)) {
        return Some(format!(
            "check the weekdays of {expression:?}: {QUARTZ_WEEKDAYS}"
        ));
    }
    fields.iter().zip(&FIELDS).find_map(|(text, field)| {
        let step: usize = text.split_once('/')?.1.parse().ok()?;
        (step > field.last + 1).then(|| {
            format!(
                "check the step in {expression:?}: the {} field starts over after {}, so use a \
             period for a longer interval",
                field.name, field.last
            )
        })
    })
}

/// Those schedulers require `?` as the day of month beside a weekday.
fn has_quartz_weekdays(day: &str, weekday: &str) -> bool {
    let is_number = |it: &str| it.starts_with(|it: char| it.is_ascii_digit());
    day == "?" && weekday.split([',', '-']).any(is_number)
}

fn compile(fields: &[&str]) -> Option<croner::Cron> {
    let mut parser = CronParser::builder()
        .seconds(Seconds::Disallowed)
        .year(Year::Disallowed)
        .sloppy_ranges(true);
    // Cron looks only at a field's first character, so `*/2` is a wildcard too.
    let is_wildcard = |field: &str| field.starts_with(['*', '?']);
    let mut expression = fields.join(" ");
    if let [minute, hour, day, month, weekday] = *fields {
        expression = [minute, hour, day, month, &with_range_ends(weekday)].join(" ");
        parser = parser
            .dom_and_dow(is_wildcard(day) || is_wildcard(weekday))
            .fixed_time_rule(if is_wildcard(minute) || is_wildcard(hour) {
                FixedTimeRule::SingleValue
            } else {
                FixedTimeRule::All
            });
    }
    parser.build().parse(&expression).ok()
}

/// Rewrites a weekday such as `5/2` to `5-7/2`, which includes Sunday. Without that, croner ends the
/// range at 7 up to its version 5.1.2, and at 6 in later ones.
fn with_range_ends(weekdays: &str) -> String {
    let items = weekdays.split(',').map(|item| match item.split_once('/') {
        Some((first, step)) if first.ends_with(char::is_alphanumeric) && !first.contains('-') => {
            format!("{first}-7/{step}")
        }
        _ => item.to_owned(),
    });
    Vec::from_iter(items).join(",")
}

/// The reason and the hint for the first list item that the parser refuses on its own.
fn explain(fields: &[&str]) -> Option<(String, String)> {
    let mut items = (fields.iter().enumerate())
        .flat_map(|(index, field)| field.split(',').map(move |item| (index, item)));
    let (index, item) = items.find(|&(index, item)| {
        let mut alone = ["*"; 5];
        alone[index] = item;
        compile(&alone).is_none()
    })?;
    let field = &FIELDS[index];
    let fix = field.fix(&item.to_lowercase()).map(|it| format!("{it}; "));
    let Field { name, values, .. } = field;
    Some((
        format!("the {name} field cannot have {item:?}"),
        format!("{}give the {name} {values}", fix.unwrap_or_default()),
    ))
}

impl Field {
    const fn new(
        name: &'static str,
        first: usize,
        last: usize,
        values: &'static str,
        words: &'static str,
    ) -> Self {
        Self {
            name,
            first,
            last,
            values,
            words,
        }
    }

    /// How to write a refused `item`, if it is a common mistake.
    fn fix(&self, item: &str) -> Option<String> {
        let (range, step) = item
            .split_once('/')
            .map_or((item, None), |it| (it.0, Some(it.1)));
        if range == "h" || range.starts_with("h(") {
            return Some("H is Jenkins's random value: write a number, or * before a step".into());
        }
        let is_long = |it: &&str| it.len() > 3 && it.chars().all(|it| it.is_ascii_alphabetic());
        if let Some(name) = range.split('-').find(is_long)
            && self.value(&name[..3]).is_some()
        {
            return Some(format!("write {} instead of {name}", &name[..3]));
        }
        if let Some((from, to)) = range.split_once('-')
            && let (Some(from), Some(to)) = (self.value(from), self.value(to))
            && to < from
        {
            let part = |from, to| match from == to {
                true => format!("{from}"),
                false => format!("{from}-{to}"),
            };
            let parts = [part(from, self.last), part(self.first, to)].join(",");
            return Some(format!(
                "a range cannot wrap around: write {parts} instead of {range}"
            ));
        }
        (step == Some("0")).then(|| "a step is at least 1".into())
    }

    fn value(&self, text: &str) -> Option<usize> {
        let named = self.words.split_whitespace().position(|it| it == text);
        let value = named.map(|it| it + self.first).or(text.parse().ok());
        value.filter(|it| (self.first..=self.last).contains(it))
    }
}

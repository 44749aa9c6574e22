//! Collects results, prints them as they come, and writes the marked sections of the docs.

use std::{collections::BTreeMap, fmt::Display, fs, path::PathBuf, thread};

use anyhow::{Context, Result, bail};

use crate::{
    chart,
    figures::{LEASEHOLD, Table},
    root,
};

/// Each section is written to the one of these pages that has its marker.
const PAGES: [&str; 3] = ["README.md", "docs/performance.md", "benches/RESULTS.md"];

/// The rows of the manual's table: a label, how its tables' titles begin, and their word for a caller.
const OVERVIEW: [(&str, &str, &str); 8] = [
    ("Rust, Redis", "Redis", "task"),
    (
        "Rust, Redis, 1 ms round trip",
        "Redis, 1 ms round trip",
        "task",
    ),
    ("Rust, PostgreSQL", "PostgreSQL", "task"),
    (
        "Rust, PostgreSQL, 1 ms round trip",
        "PostgreSQL, 1 ms round trip",
        "task",
    ),
    ("Rust, etcd", "etcd", "task"),
    ("Python's asyncio, Redis", "asyncio", "task"),
    ("Node.js, Redis", "Node.js", "caller"),
    ("Java, Redis", "Java", "thread"),
];

#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) rounds: usize,
    headlines: Vec<Table>,
    details: String,
    /// Tables that parts add rows to, by their section.
    sections: BTreeMap<&'static str, String>,
    pictures: BTreeMap<&'static str, String>,
}

impl Report {
    pub(crate) const fn new(rounds: usize) -> Self {
        Self {
            rounds,
            headlines: Vec::new(),
            details: String::new(),
            sections: BTreeMap::new(),
            pictures: BTreeMap::new(),
        }
    }

    /// Adds a table or a paragraph to the details.
    pub(crate) fn detail(&mut self, text: impl Display) {
        let text = format!("{}\n\n", text.to_string().trim_end());
        print!("{text}");
        self.details.push_str(&text);
    }

    /// Adds a table to the details, and its result to the summary and the chart.
    pub(crate) fn headline(&mut self, table: Table) {
        self.detail(&table);
        self.headlines.push(table);
    }

    /// Adds a row to the table of a `section`, which begins with `header`.
    pub(crate) fn row(&mut self, section: &'static str, header: &str, row: &str) {
        let table = self.sections.entry(section).or_insert_with(|| {
            println!("\n{header}");
            header.into()
        });
        println!("{row}");
        *table += &format!("\n{row}");
    }

    pub(crate) fn picture(&mut self, name: &'static str, svg: String) {
        self.pictures.insert(name, svg);
    }

    pub(crate) fn summary(&self) -> Result<String> {
        let mut text = String::new();
        if !self.headlines.is_empty() {
            text += "| Workload | Metric | Leasehold | Baseline | | Ratio |\n";
            text += "|---|---|--:|--:|---|---|\n";
        }
        for table in &self.headlines {
            text += &format!(
                "| {} | {} | {} | {} | {} | {} |\n",
                table.title,
                table.metric.name(),
                table.figure(LEASEHOLD, table.metric),
                table.figure(table.baseline(), table.metric),
                table.baseline(),
                table.ratio(LEASEHOLD),
            );
        }
        Ok(format!("{text}\n{}", self.machine()?))
    }

    fn machine(&self) -> Result<String> {
        let info = fs::read_to_string("/proc/cpuinfo")?;
        let model = info.lines().find(|line| line.starts_with("model name"));
        let model = model.and_then(|line| line.split_once(": "));
        Ok(format!(
            "Measured in {} rounds on {} CPUs ({}), shared by client and server.",
            self.rounds,
            thread::available_parallelism()?,
            model.map_or("unknown model", |(_, model)| model),
        ))
    }

    /// The manual's table of latency and throughput, with each baseline's in parentheses.
    fn overview(&self) -> Result<String> {
        let mut text = "| Client and store | Latency, 1 caller | Throughput, 64 callers \
            | Baseline |\n|---|--:|--:|---|"
            .to_owned();
        for (label, subject, caller) in OVERVIEW {
            let one = self.find(&format!("{subject}, 1 {caller}"))?;
            let many = self.find(&format!("{subject}, 64 {caller}s"))?;
            let [latency, throughput] = [one, many].map(with_baseline);
            let baseline = one.baseline();
            text += &format!("\n| {label} | {latency} | {throughput} | {baseline} |");
        }
        Ok(format!("{text}\n\n{}", self.machine()?))
    }

    fn find(&self, title: &str) -> Result<&Table> {
        let table = self.headlines.iter().find(|it| it.title == title);
        table.with_context(|| format!("no table {title:?}"))
    }

    fn readme_table(&self) -> Result<String> {
        let mut text =
            "| Store | Latency, 1 task | Throughput, 64 tasks |\n|---|--:|--:|".to_owned();
        for store in [
            "Redis",
            "Redis, 1 ms round trip",
            "PostgreSQL",
            "PostgreSQL, 1 ms round trip",
        ] {
            text += &format!("\n| {store} |");
            for tasks in ["1 task", "64 tasks"] {
                let table = self.find(&format!("{store}, {tasks}"))?;
                text += &format!(" {} |", with_baseline(table));
            }
        }
        Ok(text)
    }

    pub(crate) fn publish(&mut self) -> Result<()> {
        write_section("summary", &self.summary()?)?;
        write_section("details", &self.details)?;
        self.picture("performance", chart::svg(&self.headlines));
        self.publish_sections()?;
        write_section("overview", &self.overview()?)?;
        write_section("speed", &self.readme_table()?)
    }

    pub(crate) fn publish_sections(&self) -> Result<()> {
        for (name, table) in &self.sections {
            write_section(name, table)?;
        }
        for (name, svg) in &self.pictures {
            fs::write(root().join(format!("docs/pictures/{name}.svg")), svg)?;
        }
        Ok(())
    }
}

/// Leasehold's figure, and the baseline's in parentheses.
fn with_baseline(table: &Table) -> String {
    let [own, baseline] = [LEASEHOLD, table.baseline()].map(|it| table.figure(it, table.metric));
    format!("{own} ({baseline})")
}

fn write_section(name: &str, text: &str) -> Result<()> {
    let (path, page) = page_with(name, text)?;
    Ok(fs::write(path, page)?)
}

/// Finds the page that has the section `name`, and returns its content with `text` in that section.
fn page_with(name: &str, text: &str) -> Result<(PathBuf, String)> {
    let (open, close) = (format!("<!-- bench: {name} -->"), "<!-- /bench -->");
    for path in PAGES.map(|it| root().join(it)) {
        let page = fs::read_to_string(&path)?;
        if let Some((before, rest)) = page.split_once(&open)
            && let Some((_, after)) = rest.split_once(close)
        {
            let text = text.trim_end();
            return Ok((path, format!("{before}{open}\n\n{text}\n\n{close}{after}")));
        }
    }
    bail!("none of {PAGES:?} has {open} ... {close}")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::figures::{Metric, Run};

    /// A missing marker would otherwise show only at the end of a whole run.
    #[test]
    fn each_section_is_written_to_its_page_and_changes_nothing_else() {
        let manual = ["overview", "contention overview", "open loop"];
        let results = [
            "summary",
            "details",
            "contention",
            "history",
            "width",
            "memory",
            "overload",
            "counts",
            "capacity",
            "shedlock",
        ];
        for (page, sections) in PAGES.into_iter().zip([&["speed"][..], &manual, &results]) {
            let old = fs::read_to_string(root().join(page)).unwrap();
            assert_eq!(
                old.matches("<!-- bench: ").count(),
                sections.len(),
                "{page}"
            );
            for name in sections {
                let (path, new) = page_with(name, "| new |\n").unwrap();
                assert_eq!(path, root().join(page), "{name}");
                let (before, after) = new.split_once("\n\n| new |\n\n").unwrap();
                let section = old.strip_circumfix(before, after);
                assert!(section.is_some_and(|it| !it.contains("<!--")), "{name}");
            }
        }
        assert!(page_with("unknown", "").is_err());
    }

    #[test]
    fn the_overview_finds_its_tables_among_those_of_the_summary() {
        let results = fs::read_to_string(root().join("benches/RESULTS.md")).unwrap();
        let (summary, _) = results.split_once("<!-- /bench -->").unwrap();
        let mut report = Report::new(1);
        for row in summary.lines().filter_map(|it| it.strip_prefix("| ")) {
            let mut cells = row.split(" | ");
            let (title, metric) = match (cells.next().unwrap(), cells.next()) {
                (title, Some("throughput")) => (title, Metric::Throughput),
                (title, _) => (title, Metric::P50),
            };
            let mut table = Table::new(title, metric);
            for (subject, millis) in [("peer", 2), (LEASEHOLD, 4)] {
                let time = Duration::from_millis(millis);
                table.add(subject, Run::over(vec![time], time));
            }
            report.headlines.push(table);
        }
        let row = "| Java, Redis | 4.0 ms (2.0 ms) | 250/s (500/s) | peer |";
        assert!(report.overview().unwrap().contains(row));
    }
}

//! Collects results, prints them as they come, and writes the marked sections of the docs.

use std::{collections::BTreeMap, fmt::Display, fs, thread};

use anyhow::{Context, Result};

use crate::{
    chart,
    figures::{LEASEHOLD, Table},
    root,
};

const PAGE: &str = "docs/performance.md";

#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) rounds: usize,
    headlines: Vec<Table>,
    details: String,
    /// Tables that parts add rows to, by their section of the page.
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
        let info = fs::read_to_string("/proc/cpuinfo")?;
        let model = info.lines().find(|line| line.starts_with("model name"));
        let model = model.and_then(|line| line.split_once(": "));
        Ok(format!(
            "{text}\nMeasured in {} rounds on {} CPUs ({}), shared by client and server.",
            self.rounds,
            thread::available_parallelism()?,
            model.map_or("unknown model", |(_, model)| model),
        ))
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
                let title = format!("{store}, {tasks}");
                let table = self.headlines.iter().find(|it| it.title == title);
                let table = table.with_context(|| format!("no table {title:?}"))?;
                let [own, baseline] =
                    [LEASEHOLD, table.baseline()].map(|it| table.figure(it, table.metric));
                text += &format!(" {own} ({baseline}) |");
            }
        }
        Ok(text)
    }

    pub(crate) fn publish(&mut self) -> Result<()> {
        write_section(PAGE, "summary", &self.summary()?)?;
        write_section(PAGE, "details", &self.details)?;
        self.picture("performance", chart::svg(&self.headlines));
        self.publish_sections()?;
        write_section("README.md", "speed", &self.readme_table()?)
    }

    pub(crate) fn publish_sections(&self) -> Result<()> {
        for (name, table) in &self.sections {
            write_section(PAGE, name, table)?;
        }
        for (name, svg) in &self.pictures {
            fs::write(root().join(format!("docs/pictures/{name}.svg")), svg)?;
        }
        Ok(())
    }
}

/// Replaces one marked section of a page.
fn write_section(page: &str, name: &str, text: &str) -> Result<()> {
    let path = root().join(page);
    let mut page = fs::read_to_string(&path)?;
    let (open, close) = (format!("<!-- bench: {name} -->"), "<!-- /bench -->");
    let missing = || format!("{} lacks {open} ... {close}", path.display());
    let from = page.find(&open).with_context(missing)? + open.len();
    let to = from + page[from..].find(close).with_context(missing)?;
    page.replace_range(from..to, &format!("\n\n{}\n\n", text.trim_end()));
    Ok(fs::write(path, page)?)
}

//! Prints each figure when it is known, and at the end a table of all sizes against the goals.

use std::fmt;

#[derive(Clone, Copy)]
pub enum Goal {
    None,
    /// A limit at every size.
    AtMost(f64),
    /// A limit of the last size's figure, divided by the first's.
    RatioAtMost(f64),
    RatioAtLeast(f64),
}

impl Goal {
    /// `None` if there is nothing to judge.
    fn is_met(self, values: &[Option<f64>], ratio: Option<f64>) -> Option<bool> {
        match self {
            Self::None => None,
            Self::AtMost(limit) => Some(values.iter().all(|it| it.is_some_and(|it| it <= limit))),
            Self::RatioAtMost(limit) => Some(ratio? > 0.0 && ratio? <= limit),
            Self::RatioAtLeast(limit) => Some(ratio? >= limit),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => Ok(()),
            Self::AtMost(limit) => write!(f, "at most {limit}"),
            Self::RatioAtMost(limit) => write!(f, "ratio at most {limit}"),
            Self::RatioAtLeast(limit) => write!(f, "ratio at least {limit}"),
        }
    }
}

struct Figure {
    name: String,
    value: f64,
    goal: Goal,
}

/// The results of one size.
#[derive(Default)]
pub struct Report {
    figures: Vec<Figure>,
    failures: usize,
}

impl Report {
    pub fn add(&mut self, name: &str, value: f64, goal: Goal) {
        println!("  {name}: {}", cell(Some(value)));
        self.figures.retain(|figure| figure.name != name);
        let name = name.to_owned();
        self.figures.push(Figure { name, value, goal });
    }

    /// Keeps the largest value of a figure.
    pub fn raise(&mut self, name: &str, value: f64, goal: Goal) {
        if self.value(name).is_none_or(|known| known < value) {
            self.add(name, value, goal);
        }
    }

    pub fn fail(&mut self, step: &str, error: &anyhow::Error) {
        println!("  {step} FAILED: {error:#}");
        self.failures += 1;
    }

    fn value(&self, name: &str) -> Option<f64> {
        Some(self.figures.iter().find(|it| it.name == name)?.value)
    }
}

/// Prints a Markdown table, and returns whether every scenario ran and every goal was met.
pub fn summarize(reports: &[Report]) -> bool {
    let sizes = String::from_iter((1..=reports.len()).map(|number| format!(" Size {number} |")));
    println!("\n| Figure |{sizes} Ratio | Goal |");
    println!("|---|{}---|", "---:|".repeat(reports.len() + 1));
    let (mut printed, mut missed) = (Vec::new(), 0);
    for Figure { name, goal, .. } in reports.iter().flat_map(|report| &report.figures) {
        if printed.contains(&name) {
            continue;
        }
        printed.push(name);
        let values = Vec::from_iter(reports.iter().map(|report| report.value(name)));
        let ratio = match values[..] {
            [Some(first), .., Some(last)] if first > 0.0 => Some(last / first),
            _ => None,
        };
        let is_met = goal.is_met(&values, ratio);
        missed += usize::from(is_met == Some(false));
        let verdict = is_met.map_or("", |is_met| if is_met { ": met" } else { ": MISSED" });
        let cells = Vec::from_iter(values.into_iter().chain([ratio]).map(cell));
        println!("| {name} | {} | {goal}{verdict} |", cells.join(" | "));
    }
    let failures: usize = reports.iter().map(|report| report.failures).sum();
    println!("\nfailures: {failures}; goals missed: {missed}");
    failures + missed == 0
}

fn cell(value: Option<f64>) -> String {
    match value {
        None => "-".to_owned(),
        Some(value) if value >= 100.0 || value.fract() == 0.0 => format!("{value:.0}"),
        Some(value) => format!("{value:.2}"),
    }
}

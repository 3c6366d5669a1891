//! [`Figure`]: a number with its name, and perhaps a goal. Pure.

use serde::Serialize;

/// What was found.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Figure {
    /// What it is, with its unit.
    pub(super) name: String,
    value: f64,
    #[serde(flatten)]
    goal: Option<Goal>,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Goal {
    AtLeast(f64),
    AtMost(f64),
}

impl Figure {
    /// One without a goal.
    pub(super) fn new(name: impl Into<String>, value: f64) -> Self {
        Self { name: name.into(), value, goal: None }
    }

    pub(super) fn at_least(self, least: f64) -> Self {
        Self { goal: Some(Goal::AtLeast(least)), ..self }
    }

    pub(super) fn at_most(self, most: f64) -> Self {
        Self { goal: Some(Goal::AtMost(most)), ..self }
    }

    /// What is not a number meets no goal.
    pub(super) fn is_missed(&self) -> bool {
        !self.goal.is_none_or(|goal| match goal {
            Goal::AtLeast(least) => self.value >= least,
            Goal::AtMost(most) => self.value <= most,
        })
    }

    /// A line for people.
    pub(super) fn text(&self) -> String {
        let Self { name, value, goal } = self;
        let goal = match goal {
            None => String::new(),
            Some(Goal::AtLeast(least)) => format!("   at least {least:.2}"),
            Some(Goal::AtMost(most)) => format!("   at most {most:.2}"),
        };
        let places = if *value < 100.0 { 2 } else { 0 };
        let missed = if self.is_missed() { ": MISSED" } else { "" };
        format!("{name:62} {value:>9.places$}{goal}{missed}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_on_the_wrong_side_of_its_goal_is_missed() {
        let of = |value| Figure::new("ratio", value);
        assert!(!of(1.8).at_least(1.8).is_missed() && of(1.79).at_least(1.8).is_missed());
        assert!(!of(1.3).at_most(1.3).is_missed() && of(1.31).at_most(1.3).is_missed());
        assert!(of(f64::NAN).at_most(1.3).is_missed() && !of(0.0).is_missed());
        assert!(of(1.0).at_least(2.0).text().ends_with("1.00   at least 2.00: MISSED"));
    }
}

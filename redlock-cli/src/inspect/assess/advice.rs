//! What to do about a finding.

use std::fmt;

use serde::{Serialize, Serializer};

/// A remedy. JSON has it as one line of text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Advice {
    /// The whole advice, or the introduction to its steps.
    pub(crate) text: String,
    /// The steps, in the order that keeps data and locks safe.
    pub(crate) steps: Vec<Step>,
    /// What to do instead of the steps.
    pub(crate) alternative: Option<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) text: String,
    /// Redis commands. They are constants, so that pasting them runs no text from a user or server.
    pub(crate) commands: Vec<&'static str>,
}

impl Advice {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            steps: Vec::new(),
            alternative: None,
        }
    }

    /// Appends a step.
    pub(super) fn step(mut self, text: impl Into<String>, commands: &[&'static str]) -> Self {
        self.steps.push(Step {
            text: text.into(),
            commands: commands.to_vec(),
        });
        self
    }

    pub(super) const fn alternative(mut self, text: &'static str) -> Self {
        self.alternative = Some(text);
        self
    }
}

impl<T: Into<String>> From<T> for Advice {
    fn from(text: T) -> Self {
        Self::new(text)
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)?;
        for (number, step) in (1..).zip(&self.steps) {
            write!(f, " ({number}) {}", step.text)?;
            if !step.commands.is_empty() {
                write!(f, " `{}`.", step.commands.join("` and `"))?;
            }
        }
        if let Some(alternative) = self.alternative {
            write!(f, " {alternative}")?;
        }
        Ok(())
    }
}

impl Serialize for Advice {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

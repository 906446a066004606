//! Fault points for tests: the operator exits at a given step, so that tests can check that it
//! resumes.
//!
//! `TRILITH_OPERATOR_FAULT=before:drain` exits the process right before the first step named
//! `drain`, `after:drain` right after it. `drain` without a prefix means after. The variable is
//! only for tests.

use std::str::FromStr;

/// The step at which the operator exits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    when: FaultTiming,
    step: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultTiming {
    Before,
    After,
}

/// The exit status at a fault point.
pub const EXIT_STATUS: i32 = 86;

impl FromStr for Fault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (when, step) = match text.split_once(':') {
            None => (FaultTiming::After, text),
            Some(("before", step)) => (FaultTiming::Before, step),
            Some(("after", step)) => (FaultTiming::After, step),
            Some((other, _)) => return Err(format!("{other:?} is invalid: use before or after")),
        };
        if step.is_empty() {
            return Err("a fault needs the name of a step, such as after:drain".to_owned());
        }
        Ok(Self { when, step: step.to_owned() })
    }
}

/// Exits the process if the fault point is right before this step.
pub fn before(fault: Option<&Fault>, step: &str) {
    exit_if_matching(fault, FaultTiming::Before, step);
}

/// Exits the process if the fault point is right after this step.
pub fn after(fault: Option<&Fault>, step: &str) {
    exit_if_matching(fault, FaultTiming::After, step);
}

fn exit_if_matching(fault: Option<&Fault>, when: FaultTiming, step: &str) {
    if fault.is_some_and(|fault| fault.when == when && fault.step == step) {
        tracing::warn!(step, "exiting at the fault point");
        std::process::exit(EXIT_STATUS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_is_before_or_after_a_step() {
        let fault = |text: &str| Fault::from_str(text);
        assert_eq!(fault("drain"), fault("after:drain"));
        assert_ne!(fault("before:drain"), fault("after:drain"));
        assert!(fault("during:drain").is_err());
        assert!(fault("before:").is_err());
    }
}

//! Generates a call inside `tokio::spawn` for each top-level async function of the examples.

use std::error::Error;
use std::fmt::Write as _;

const ASYNC_FUNCTION: &str = "\nasync fn ";

/// Returns a module for each block with async functions. It contains the block and the calls.
pub(crate) fn modules(blocks: &[&str]) -> Result<String, Box<dyn Error>> {
    let mut modules = String::new();
    for (number, block) in blocks.iter().enumerate() {
        // `#[tokio::main]` and `#[tokio::test]` would make their functions synchronous.
        let code = format!("\n{block}").replace("\n#[tokio::", "\n// #[tokio::");
        if !code.contains(ASYNC_FUNCTION) {
            continue;
        }

        writeln!(modules, "mod block_{number} {{{code}")?;
        for function in code.split(ASYNC_FUNCTION).skip(1) {
            let call = call(function).ok_or("cannot parse the signature of an async example")?;
            writeln!(modules, "spawn!(state, {call});")?;
        }
        writeln!(modules, "}}")?;
    }

    if modules.is_empty() {
        return Err("found no async example".into());
    }
    Ok(modules)
}

/// Returns a call of the function whose name starts this text. It must have no `where` clause.
fn call(function: &str) -> Option<String> {
    let (signature, _body) = function.split_once('{')?;
    let name = signature.split(['(', '<']).next()?;
    let parameters = match signature.split_once(">(") {
        Some((_generics, parameters)) => parameters,
        None => signature,
    };

    let mut arguments = Vec::new();
    for parameter_type in parameters.split(": ").skip(1) {
        arguments.push(argument(parameter_type)?);
    }
    Some(format!("{name}({})", arguments.join(", ")))
}

/// Returns an argument for the type that starts this text.
fn argument(parameter_type: &str) -> Option<String> {
    if !parameter_type.starts_with("impl ") {
        return Some("super::any()".to_owned());
    }

    let inputs = parameter_type.split(['(', ')']).nth(1)?;
    let patterns = "_,".repeat(inputs.split_terminator(',').count());
    if parameter_type.contains("-> F + Send + 'static") {
        // A closure for `tokio::spawn` cannot borrow.
        Some(format!("async |{patterns}| super::any()"))
    } else if parameter_type.contains("+ 'static") {
        // A closure for `spawn_blocking` neither awaits nor borrows.
        Some(format!("|{patterns}| super::any()"))
    } else {
        Some(format!("async |{patterns}| super::work(&state).await"))
    }
}

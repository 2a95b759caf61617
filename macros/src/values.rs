//! Parses the values of settings. Errors suggest a fix.

use std::time::Duration;

use distlock_template::duration;
use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{Expr, Lit, LitBool, LitInt, LitStr, Stmt};

use crate::args::{Arg, source};
use crate::diagnostics::Errors;

/// A duration: a literal, or an expression that is evaluated at run time.
pub(crate) enum Time {
    Literal { value: Duration, literal: LitStr },
    Expr(Expr),
}

impl Time {
    /// Whether the duration is zero. `None` if it is only known at run time.
    pub(crate) fn is_zero(&self) -> Option<bool> {
        match self {
            Self::Literal { value, .. } => Some(value.is_zero()),
            Self::Expr(_) => None,
        }
    }

    /// Generates a `Duration` expression.
    pub(crate) fn expand(&self, private: &TokenStream) -> TokenStream {
        match self {
            Self::Literal { value, .. } => {
                let (seconds, nanos) = (value.as_secs(), value.subsec_nanos());
                quote!(#private::Duration::new(#seconds, #nanos))
            }
            Self::Expr(value) => value.to_token_stream(),
        }
    }
}

/// Reads a duration.
pub(crate) fn time(arg: &Arg, errors: &mut Errors) -> Option<Time> {
    match arg.literal() {
        Some(Lit::Str(literal)) => match duration(&literal.value()) {
            Ok(value) => Some(Time::Literal { value, literal: literal.clone() }),
            Err(error) => {
                errors.at(literal, error);
                None
            }
        },
        Some(Lit::Int(number)) => {
            errors.at(number, no_unit(arg, number.base10_digits(), number.suffix()));
            None
        }
        Some(Lit::Float(number)) => {
            errors.at(number, no_unit(arg, number.base10_digits(), number.suffix()));
            None
        }
        Some(other) => {
            let name = &arg.name;
            errors.at(other, format!("`{name}` is a duration: write `{name} = \"3s\"`"));
            None
        }
        None => Some(Time::Expr(arg.value.clone())),
    }
}

fn no_unit(arg: &Arg, digits: &str, suffix: &str) -> String {
    let name = &arg.name;
    let text = format!("{digits}{suffix}");
    // These suffixes are types, not units.
    if matches!(suffix, "" | "f32" | "f64" | "i32" | "i64" | "u32" | "u64" | "usize") {
        return format!(
            "`{text}` has no unit; did you mean `{name} = \"{digits}ms\"` or `{name} = \"{digits}s\"`?"
        );
    }
    match duration(&text) {
        Ok(_) => format!("a duration must be a string: `{name} = \"{text}\"`"),
        Err(error) => format!("a duration must be a string, and {error}"),
    }
}

/// Reads a string that must be one of `choices`.
pub(crate) fn choice<T: Copy>(arg: &Arg, choices: &[(&str, T)], errors: &mut Errors) -> Option<T> {
    let name = &arg.name;
    let written = match arg.literal() {
        Some(Lit::Str(word)) => word.value(),
        _ => source(&arg.value),
    };
    let chosen = choices.iter().find(|(word, _)| *word == written).map(|(_, value)| *value);
    let is_text = matches!(arg.literal(), Some(Lit::Str(_)));
    if let (Some(value), true) = (chosen, is_text) {
        return Some(value);
    }
    // No choice is singled out: the nearest to "run_locked" would be its opposite.
    let all: Vec<_> = choices.iter().map(|(word, _)| format!("`{name} = \"{word}\"`")).collect();
    errors.at(&arg.value, format!("write {}", all.join(" or ")));
    None
}

/// Reads `true` or `false`.
pub(crate) fn boolean(arg: &Arg, errors: &mut Errors) -> Option<bool> {
    if let Some(Lit::Bool(LitBool { value, .. })) = arg.literal() {
        return Some(*value);
    }
    let name = &arg.name;
    errors.at(&arg.value, format!("write `{name} = true` or `{name} = false`"));
    None
}

/// Reads a number. A literal is validated by `check`, which returns the error message.
pub(crate) fn count(
    arg: &Arg,
    example: &str,
    check: impl FnOnce(&LitInt) -> Result<(), String>,
    errors: &mut Errors,
) -> Option<Expr> {
    let wrong = match arg.literal() {
        Some(Lit::Int(number)) => check(number).err(),
        Some(_) => Some(format!("`{0}` is a number: write `{0} = {example}`", arg.name)),
        None => None,
    };
    match wrong {
        Some(message) => {
            errors.at(&arg.value, message);
            None
        }
        None => Some(arg.value.clone()),
    }
}

/// Reads the name of a lock, which must not be empty.
pub(crate) fn name(arg: &Arg, errors: &mut Errors) -> Option<Expr> {
    match arg.literal() {
        Some(Lit::Str(name)) if name.value().trim().is_empty() => {
            errors.at(name, "`name` must not be empty");
            None
        }
        Some(Lit::Str(_)) | None => Some(arg.value.clone()),
        Some(other) => {
            errors.at_span(other.span(), "`name` must be a string: write `name = \"stock\"`");
            None
        }
    }
}

/// Generates `value` as the last expression of a block.
///
/// There, `if a { 1 } else { 2 } * 60` would be read as two statements. syn prints a statement with
/// parentheses only where it needs them, so no lint fires, and type errors still point at the value.
pub(crate) fn tail(value: &Expr) -> TokenStream {
    Stmt::Expr(value.clone(), None).into_token_stream()
}

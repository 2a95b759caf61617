//! Chooses the spans of generated code, which decide where type errors point and which edition applies.

use proc_macro2::{Delimiter, Group, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::Expr;

use crate::placeholder::generated_at;

/// Generates `(arguments)` with the span of the last token of `expr`.
pub(crate) fn call(arguments: TokenStream, expr: &Expr) -> Group {
    let mut group = Group::new(Delimiter::Parenthesis, arguments);
    group.set_span(spans_of(expr).1);
    group
}

/// The first and last span of `expr`, for generated code whose errors should point at it.
pub(crate) fn spans_of(expr: &Expr) -> (Span, Span) {
    let mut tokens = expr.to_token_stream().into_iter().map(|token| token.span());
    let first = tokens.next().unwrap_or_else(Span::call_site);
    let last = tokens.last().unwrap_or(first);
    (generated_at(first), generated_at(last))
}

/// Generates a block that drops the temporaries of `value` as soon as `value` is evaluated.
///
/// They would otherwise live to the end of the statement, and a mutex guard in one of the user's
/// expressions would deadlock the next. A block drops them only from edition 2024 on, and takes its
/// edition from its span. So this one has our span, even in a crate of an older edition.
pub(crate) fn drop_temporaries(value: &TokenStream, at: Span) -> TokenStream {
    quote_spanned!(generated_at(at)=> { #value })
}

/// Moves the tokens' spans to `at` without changing their hygiene.
pub(crate) fn located(tokens: &TokenStream, at: Span) -> TokenStream {
    let located = tokens.clone().into_iter().map(|mut token| {
        token.set_span(at.resolved_at(token.span()));
        token
    });
    located.collect()
}

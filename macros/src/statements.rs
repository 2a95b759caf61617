//! The statements of the user's block, which stay tokens.

use proc_macro2::TokenStream;
use quote::quote;
use syn::parse::discouraged::Speculative;
use syn::parse::{ParseStream, Parser};
use syn::visit_mut::VisitMut;
use syn::{Item, Result, Stmt};

use crate::grouping::{Ungroup, parenthesize};

/// Reads the rest of a block, and makes the grouping of its variables explicit.
///
/// Passing the block's stream on whole would keep the grouping too. But inner attributes and leading
/// items must be split off, and `$statement;` would then warn, or fail if the statement has a value.
pub(crate) fn parse(input: ParseStream<'_>) -> Result<TokenStream> {
    let (mut items, rest) = split_items(&input.parse()?);
    for item in &mut items {
        Ungroup.visit_item_mut(item);
    }
    let rest = parenthesize(rest);
    Ok(quote!(#(#items)* #rest))
}

/// Splits statements into the items that they begin with, and the rest.
pub(crate) fn split_items(statements: &TokenStream) -> (Vec<Item>, TokenStream) {
    let parser = |input: ParseStream<'_>| {
        let mut items = Vec::new();
        loop {
            let ahead = input.fork();
            let Ok(Stmt::Item(item)) = ahead.parse() else { break };
            items.push(item);
            input.advance_to(&ahead);
        }
        Ok((items, input.parse()?))
    };
    // Leave syntax errors for the compiler to report.
    parser.parse2(statements.clone()).unwrap_or_else(|_| (Vec::new(), statements.clone()))
}

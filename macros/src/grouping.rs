//! Keeps each variable of a `macro_rules!` together as one operand.
//!
//! Such a variable arrives in an invisible group. The compiler ignores that group once we have taken
//! it out of its stream, and would read `$sum * 3` as `a + b * 3`. The contents of brackets are safe
//! as long as we pass them on whole.

use proc_macro2::{Delimiter, Group, Spacing, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Expr, Stmt, Type, TypeImplTrait, TypeReference, TypeTraitObject, parse_quote_spanned};

use crate::placeholder::generated_at;

/// Removes the invisible groups from parsed expressions, so that syn prints the parentheses that they
/// need. The arguments of a macro call are not parsed, and stay whole.
///
/// A group stays if it has attributes, or if it is a `let` statement, which syn takes for an
/// expression.
pub(crate) struct Ungroup;

impl VisitMut for Ungroup {
    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        while let Expr::Group(group) = expr
            && group.attrs.is_empty()
            && !matches!(as_statement(&group.expr), Some(Stmt::Local(_)))
        {
            *expr = (*group.expr).clone();
        }
        visit_mut::visit_expr_mut(self, expr);
    }

    // syn adds no parentheses to types.
    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        if let Type::Group(group) = &*reference.elem
            && has_plus(&group.elem)
        {
            *reference.elem = parse_quote_spanned!(generated_at(group.group_token.span)=> (#group));
        }
        visit_mut::visit_type_reference_mut(self, reference);
    }
}

/// Puts parentheses around the variables that need them, in tokens that we take apart without parsing
/// them. Does not look inside brackets.
pub(crate) fn parenthesize(tokens: TokenStream) -> TokenStream {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let replaced = tokens.iter().enumerate().map(|(at, token)| match token {
        TokenTree::Group(group)
            if group.delimiter() == Delimiter::None
                && needs_parentheses(tokens[..at].last(), group, tokens.get(at + 1)) =>
        {
            let mut parentheses = Group::new(Delimiter::Parenthesis, group.stream());
            // No lint reports parentheses that have our span.
            parentheses.set_span(generated_at(group.span()));
            TokenTree::Group(parentheses)
        }
        other => other.clone(),
    });
    replaced.collect()
}

/// Whether `variable` could fall apart between its neighbours. Patterns such as `A | B` parse as
/// expressions, and may have parentheses too.
fn needs_parentheses(
    before: Option<&TokenTree>,
    variable: &Group,
    after: Option<&TokenTree>,
) -> bool {
    let is_comma =
        |token: &TokenTree| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ',');
    let is_alone = before.into_iter().chain(after).all(is_comma);
    let tokens = outline(variable.stream());
    // An attribute is allowed on the statement `return`, but not on `(return)`.
    if matches!(tokens.clone().into_iter().next(), Some(TokenTree::Punct(mark)) if mark.as_char() == '#')
    {
        return false;
    }
    match as_statement(&tokens) {
        Some(Stmt::Local(_)) => return false,
        // Parentheses would change the text of `stringify!($sum)`.
        Some(_) if is_alone => return false,
        _ => {}
    }
    match syn::parse2(tokens.clone()) {
        Ok(
            Expr::Assign(_)
            | Expr::Binary(_)
            | Expr::Break(_)
            | Expr::Cast(_)
            | Expr::Closure(_)
            | Expr::Range(_)
            | Expr::Return(_)
            | Expr::Struct(_),
        ) => true,
        // Not always, because `-1` must stay bare in `Offset<-1>` and in the pattern `-1..=1`.
        Ok(Expr::Field(_) | Expr::RawAddr(_) | Expr::Reference(_) | Expr::Unary(_)) => {
            after.is_some_and(is_postfix)
        }
        _ => syn::parse2(tokens).is_ok_and(|ty| has_plus(&ty)),
    }
}

/// Empties the blocks and simplifies the `$path`s in `tokens`. Neither affects the grouping, and syn
/// cannot parse some of them, such as `{ $statement 1 }`.
fn outline(tokens: TokenStream) -> TokenStream {
    let simplified = tokens.into_iter().map(|token| match token {
        TokenTree::Group(group) => match group.delimiter() {
            Delimiter::Brace => quote!({}),
            Delimiter::None if syn::parse2::<syn::Path>(group.stream()).is_ok() => quote!(path),
            other => Group::new(other, outline(group.stream())).into_token_stream(),
        },
        other => other.into(),
    });
    simplified.collect()
}

/// Reads `tokens` as one statement. `if a { 1 } else { 2 } * 3` would be two.
fn as_statement(tokens: impl ToTokens) -> Option<Stmt> {
    syn::parse2(quote!(#tokens;)).ok()
}

/// Whether `token` begins a field, a call, an index or a `?`.
fn is_postfix(token: &TokenTree) -> bool {
    match token {
        TokenTree::Group(group) => {
            matches!(group.delimiter(), Delimiter::Bracket | Delimiter::Parenthesis)
        }
        TokenTree::Punct(mark) => {
            matches!((mark.as_char(), mark.spacing()), ('.', Spacing::Alone) | ('?', _))
        }
        TokenTree::Ident(_) | TokenTree::Literal(_) => false,
    }
}

/// Whether the type is like `dyn Debug + Send`.
fn has_plus(ty: &Type) -> bool {
    match ty {
        Type::ImplTrait(TypeImplTrait { bounds, .. })
        | Type::TraitObject(TypeTraitObject { bounds, .. }) => bounds.len() > 1,
        _ => false,
    }
}

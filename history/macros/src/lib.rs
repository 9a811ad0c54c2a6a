//! The part of `tribunal_history::text!` that `macro_rules!` cannot do: reading a format string.
#![doc(hidden)]

use proc_macro::{Delimiter, Group, Ident, Literal, Span, TokenStream, TokenTree};

/// Expands `(WRAPPER), (STOP), "a {b} c {}.", d` to an array with `WRAPPER(&(piece)).to_text()` for `"a "`, `b`, `" c "`,
/// `d` and `STOP`.
///
/// An argument with a format, such as `{b:.3}`, is passed as the string that `format!` makes of it.
#[proc_macro]
pub fn split_format(input: TokenStream) -> TokenStream {
    // The caller has parsed each argument, so it is a single token, and every comma is a separator.
    let mut tokens = input.into_iter().step_by(2);
    let wrapper = contents(tokens.next().expect("a wrapper"));
    let full_stop = contents(tokens.next().expect("a full stop"));
    let format = contents(tokens.next().expect("a format string"));
    let format = format.into_iter().next().expect("a format string");

    let mut items = TokenStream::new();
    for piece in split(&format.to_string()) {
        let value = match piece {
            Piece::Words(source) => code(&format!("\"{source}\"")),
            Piece::FullStop => full_stop.clone(),
            Piece::Placeholder(placeholder) => argument(&placeholder, format.span(), &mut tokens),
        };
        items.extend(wrapper.clone());
        items.extend(parenthesized([code("&"), parenthesized([value])]));
        items.extend(code(".to_text(),"));
    }

    assert!(tokens.next().is_none(), "an argument has no placeholder");
    TokenTree::from(Group::new(Delimiter::Bracket, items)).into()
}

enum Piece {
    /// A part of the literal's source, with its escapes.
    Words(String),
    /// The end of a sentence.
    FullStop,
    /// The text between two braces.
    Placeholder(String),
}

fn split(literal: &str) -> Vec<Piece> {
    let source = literal.strip_circumfix('"', '"').expect("a string that is not raw");
    let mut chars = source.chars().peekable();
    let mut pieces = Vec::new();
    let mut words = String::new();

    while let Some(next) = chars.next() {
        match next {
            '\\' if chars.next_if_eq(&'u').is_some() => {
                let digits = String::from_iter(chars.by_ref().take_while(|next| *next != '}'));
                words += &format!("\\u{digits}}}");
            }
            '\\' => words.extend([next].into_iter().chain(chars.next())),
            '{' | '}' if chars.next_if_eq(&next).is_some() => words.push(next),
            '{' => {
                let placeholder = chars.by_ref().take_while(|next| *next != '}').collect();
                pieces.extend((!words.is_empty()).then(|| Piece::Words(std::mem::take(&mut words))));
                pieces.push(Piece::Placeholder(placeholder));
            }
            '.' if matches!(chars.peek(), None | Some(' ' | '{')) => {
                pieces.extend((!words.is_empty()).then(|| Piece::Words(std::mem::take(&mut words))));
                pieces.push(Piece::FullStop);
            }
            _ => words.push(next),
        }
    }
    pieces.extend((!words.is_empty()).then_some(Piece::Words(words)));
    pieces
}

/// Returns the expression for a placeholder. A name refers to a variable at `span`, where the format string is.
fn argument(placeholder: &str, span: Span, positional: &mut impl Iterator<Item = TokenTree>) -> TokenStream {
    let (name, format) = placeholder.split_once(':').unwrap_or((placeholder, ""));
    let value = match name {
        "" => positional.next().expect("an argument for each placeholder"),
        name => Ident::new(name, span).into(),
    };
    if format.is_empty() {
        return value.into();
    }

    let format = TokenTree::from(Literal::string(&format!("{{:{format}}}")));
    let arguments = parenthesized([format.into(), code(","), value.into()]);
    TokenStream::from_iter([code("::std::format!"), arguments])
}

fn contents(token: TokenTree) -> TokenStream {
    match token {
        TokenTree::Group(group) => group.stream(),
        token => token.into(),
    }
}

fn code(source: &str) -> TokenStream {
    source.parse().expect("valid tokens")
}

fn parenthesized<const N: usize>(parts: [TokenStream; N]) -> TokenStream {
    TokenTree::from(Group::new(Delimiter::Parenthesis, TokenStream::from_iter(parts))).into()
}

//! Parses the placeholders in an action's description of its receipts and of its manual steps.

/// A part of a text with placeholders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Piece<'a> {
    /// Literal text. It includes any other `${...}`, which is a variable of the shell.
    Text(&'a str),
    /// `${input.NAME}`, where the name may be a path such as `until.tcp`.
    Input(&'a str),
    /// `${input.NAME...}`: each element of an input.
    Elements(&'a str),
    /// `${role.NAME}`: the hosts of a role.
    Role(&'a str),
    /// A placeholder without its closing brace, with the rest of the text.
    Unclosed(&'a str),
}

const INPUT: &str = "${input.";
const ROLE: &str = "${role.";

/// Splits a text into literal parts and placeholders.
pub fn pieces(text: &str) -> Vec<Piece<'_>> {
    let (mut pieces, mut rest) = (Vec::new(), text);
    while let Some(start) = [INPUT, ROLE].into_iter().filter_map(|open| rest.find(open)).min() {
        let (literal, placeholder) = rest.split_at(start);
        pieces.extend((!literal.is_empty()).then_some(Piece::Text(literal)));
        let Some((inner, after)) = placeholder.split_once('}') else {
            pieces.push(Piece::Unclosed(placeholder));
            return pieces;
        };
        pieces.push(match inner.strip_prefix(INPUT) {
            Some(name) => name.strip_suffix("...").map_or(Piece::Input(name), Piece::Elements),
            None => Piece::Role(&inner[ROLE.len()..]),
        });
        rest = after;
    }
    pieces.extend((!rest.is_empty()).then_some(Piece::Text(rest)));
    pieces
}

#[cfg(test)]
mod tests {
    use super::Piece::{Elements, Input, Role, Text, Unclosed};
    use super::pieces;

    #[test]
    fn only_inputs_and_roles_are_placeholders() {
        assert_eq!(
            pieces("${role.to}:${HOME}/${input.a.b} -x${input.c...} ${input.d"),
            [Role("to"), Text(":${HOME}/"), Input("a.b"), Text(" -x"), Elements("c"), Text(" "), Unclosed("${input.d")]
        );
    }
}

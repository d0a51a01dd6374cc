//! Splits a shell script into words and operators. Quotes, substitutions and the runbook's `{{ ... }}` stay inside
//! their word.

/// The control operators. Longer ones come before their prefixes.
const OPERATORS: [&str; 9] = ["&&", "||", ";;", "|", "&", ";", "(", ")", "\n"];
const REDIRECTIONS: [&str; 12] = ["<<<", "<<-", "<<", "<&", "<>", "<", ">>", ">&", ">|", ">", "&>>", "&>"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Word,
    Operator,
    /// A redirection, whose file is the next word.
    Redirection,
}

#[derive(Debug)]
pub(super) struct Token<'s> {
    pub(super) kind: Kind,
    pub(super) text: &'s str,
    /// The byte offset in the script.
    pub(super) start: usize,
}

/// Splits a script into tokens, without comments, here-documents and `{% ... %}`.
pub(super) fn tokens(script: &str) -> Vec<Token<'_>> {
    let mut tokens: Vec<Token<'_>> = Vec::new();
    let mut delimiters: Vec<&str> = Vec::new();
    let mut at = 0;
    while at < script.len() {
        let rest = &script[at..];
        if let Some(length) = ignored(rest) {
            at += length;
            continue;
        }

        let descriptor = rest.bytes().take_while(u8::is_ascii_digit).count();
        let (kind, length) = if let Some(found) = REDIRECTIONS.iter().find(|r| rest[descriptor..].starts_with(**r)) {
            (Kind::Redirection, descriptor + found.len())
        } else if let Some(found) = OPERATORS.iter().find(|operator| rest.starts_with(**operator)) {
            (Kind::Operator, found.len())
        } else {
            (Kind::Word, word_length(rest))
        };

        let text = &rest[..length];
        if kind == Kind::Word && tokens.last().is_some_and(|token| matches!(token.text, "<<" | "<<-")) {
            delimiters.push(text.trim_matches(['\'', '"', '\\']));
        }
        tokens.push(Token { kind, text, start: at });
        at += length;
        if text == "\n" {
            for delimiter in delimiters.drain(..) {
                at += here_document_length(&script[at..], delimiter);
            }
        }
    }
    tokens
}

/// Returns the length of the blank, comment or template statement at the start of a text.
fn ignored(text: &str) -> Option<usize> {
    match text.as_bytes() {
        [b' ' | b'\t' | b'\r', ..] => Some(1),
        [b'\\', b'\n', ..] => Some(2),
        [b'#', ..] => Some(text.find('\n').unwrap_or(text.len())),
        [b'{', b'%', ..] => Some(text.find("%}").map_or(text.len(), |end| end + 2)),
        _ => None,
    }
}

fn here_document_length(text: &str, delimiter: &str) -> usize {
    let mut length = 0;
    for line in text.split_inclusive('\n') {
        length += line.len();
        if line.trim() == delimiter {
            break;
        }
    }
    length
}

/// Returns the length of the word at the start of a text. An unclosed quote extends to the end of the text.
fn word_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    // The characters that close the open quotes and substitutions, the innermost last.
    let mut open: Vec<u8> = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let inside = open.last().copied();
        match &bytes[at..] {
            [b'{', b'{', ..] => at = text[at..].find("}}").map_or(bytes.len(), |end| at + end + 1),
            [byte, ..] if inside == Some(*byte) => drop(open.pop()),
            _ if inside == Some(b'\'') => {}
            [b'\\', ..] => at += 1,
            [b'$', bracket @ (b'(' | b'{'), ..] => {
                open.push(if *bracket == b'(' { b')' } else { b'}' });
                at += 1;
            }
            [b'`', ..] => open.push(b'`'),
            _ if inside == Some(b'"') => {}
            [quote @ (b'\'' | b'"'), ..] => open.push(*quote),
            [b'(', ..] if inside.is_some() => open.push(b')'),
            [byte, ..] if inside.is_none() && b" \t\r\n|&;()<>".contains(byte) => return at,
            _ => {}
        }
        at += 1;
    }
    bytes.len()
}

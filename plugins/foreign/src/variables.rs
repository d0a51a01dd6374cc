//! Reads `.env` files, and fills variables into texts as Compose does.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Variables {
    pub(crate) values: BTreeMap<String, String>,
    /// The names that were used, and have neither a value nor a default.
    pub(crate) unset: BTreeSet<String>,
    /// Those that have got their default.
    pub(crate) defaulted: BTreeSet<String>,
}

impl Variables {
    pub(crate) fn parse(text: &str) -> Self {
        let mut variables = Self::default();
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with('#')) {
            let Some((name, value)) = line.trim_start_matches("export ").split_once(['=', ':']) else { continue };
            let quoted = |quote: char| value.trim().strip_prefix(quote)?.split(quote).next();
            let bare = value.split(" #").next().unwrap_or(value).trim();
            let value = quoted('\'').map_or_else(|| variables.fill(quoted('"').unwrap_or(bare)), str::to_owned);
            variables.values.insert(name.trim().to_owned(), value);
        }
        variables.unset.clear();
        variables
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Replaces `$NAME`, `${NAME}` and the forms with a default, an alternative or an error.
    pub(crate) fn fill(&mut self, text: &str) -> String {
        const LONGEST: usize = 1 << 16;
        let (mut filled, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('$').filter(|_| filled.len() < LONGEST) {
            filled += before;
            let (expression, next) = match after.strip_prefix('{') {
                Some(inside) => split_at_brace(inside),
                None => after.split_at(name_length(after)),
            };
            (filled, rest) = match expression {
                "" => (filled + "$", next.trim_prefix('$')),
                expression => (filled + &self.evaluate(expression), next),
            };
        }
        filled + rest
    }

    fn evaluate(&mut self, expression: &str) -> String {
        let (name, rest) = expression.split_at(name_length(expression));
        let value = self.values.get(name).filter(|value| !rest.starts_with(':') || !value.is_empty()).cloned();
        self.defaulted
            .extend((value.is_none() && rest.trim_start_matches(':').starts_with('-')).then(|| name.to_owned()));
        match (rest.trim_start_matches(':').split_at_checked(1), value) {
            (Some(("-", other)), None) | (Some(("+", other)), Some(_)) if other.len() < 1000 => self.fill(other),
            (Some(("+", _)), None) => String::new(),
            (_, Some(value)) => value,
            (_, None) => {
                self.unset.insert(name.to_owned());
                String::new()
            }
        }
    }
}

fn name_length(text: &str) -> usize {
    let is_name = !text.starts_with(|c: char| c.is_ascii_digit());
    text.bytes().take_while(|byte| is_name && (byte.is_ascii_alphanumeric() || *byte == b'_')).count()
}

/// Splits a text at the brace that closes one before its beginning.
fn split_at_brace(text: &str) -> (&str, &str) {
    let mut open = 1;
    let end = text.bytes().position(|byte| {
        open += i32::from(byte == b'{') - i32::from(byte == b'}');
        open == 0
    });
    end.map_or((text, ""), |end| (&text[..end], &text[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_of_a_variable_is_filled_in() {
        let mut variables = Variables::parse("# A=no\nexport A=/srv # disk\nB=\"${A}/b c\"\nC='$A'\nE=\n");
        let filled = variables.fill("$A|${B}|$C|${E:-x}|${E-x}|${N:-${A}/n}|${A:+y}|$$A|${M:?say}|$1");
        assert_eq!(filled, "/srv|/srv/b c|$A|x||/srv/n|y|$A||$1");
        assert_eq!(Vec::from_iter(variables.unset), ["M"]);
    }
}

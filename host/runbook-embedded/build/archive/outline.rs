//! Strips the code from a component. This is written by hand, because a WebAssembly parser as a build dependency would
//! be compiled a second time just for it.

/// The header of a component. A core module has a 1 in place of the `0d`.
const COMPONENT: [u8; 8] = *b"\0asm\x0d\0\x01\0";

/// The sections of a core module that only a compiler needs: function types, code and data.
const FOR_THE_COMPILER: [u8; 4] = [3, 10, 11, 12];

/// The custom section with a plugin's manifest.
const MANIFEST: &[u8] = b"runbook:manifest";

/// Returns a component with only its imports, exports and manifest, or `None` if the bytes aren't WebAssembly.
pub(super) fn outline(bytes: &[u8]) -> Option<Vec<u8>> {
    let (header, mut rest) = bytes.split_at_checked(8)?;
    let in_component = header == COMPONENT;
    let mut out = header.to_vec();
    while let Some((&id, after)) = rest.split_first() {
        let (size, after) = number(after)?;
        let (content, next) = after.split_at_checked(size)?;
        rest = next;
        let nested = in_component && [1, 4].contains(&id);
        let left_out = match id {
            0 => !named(content, MANIFEST),
            _ => !in_component && FOR_THE_COMPILER.contains(&id),
        };
        if left_out {
            continue;
        }
        let inner = if nested { outline(content)? } else { content.to_vec() };
        out.push(id);
        write_number(&mut out, inner.len());
        out.extend(inner);
    }
    Some(out)
}

fn named(content: &[u8], name: &[u8]) -> bool {
    number(content).is_some_and(|(size, rest)| rest.get(..size) == Some(name))
}

/// Parses a LEB128 number, and returns it with the remaining bytes.
fn number(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let mut value = 0;
    for (place, &byte) in bytes.iter().enumerate().take(5) {
        value |= usize::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return Some((value, &bytes[place + 1..]));
        }
    }
    None
}

fn write_number(out: &mut Vec<u8>, mut value: usize) {
    while value > 0x7f {
        out.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

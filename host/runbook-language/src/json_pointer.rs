//! Builds JSON pointers (RFC 6901).

/// Appends a key to a JSON pointer.
pub(crate) fn join_pointer(pointer: &str, key: &str) -> String {
    if !key.contains(['~', '/']) {
        return [pointer, "/", key].concat();
    }
    format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"))
}

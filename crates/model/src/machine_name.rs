//! The names of the machines that `shoal node autoscale` adds. Such a name is what marks a node as one that it may remove.

const PREFIX: &str = "auto-";

/// `auto-3f9c2a1b`: a valid host name at every provider.
pub fn from_random(random: u32) -> String {
    format!("{PREFIX}{random:08x}")
}

/// Whether `name` is one of [`from_random`].
pub fn is_autoscaled(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|rest| rest.len() == 8 && rest.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_only_generated_names() {
        assert!(is_autoscaled(&from_random(7)) && is_autoscaled(&from_random(u32::MAX)));
        for name in ["auto-1", "auto-database", "auto-0000000a; reboot", "auto-0000000A", "my-auto-0000000a", ""] {
            assert!(!is_autoscaled(name), "{name}");
        }
    }
}

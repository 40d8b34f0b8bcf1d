//! The templates that `payswitch init` writes for each provider, and their placeholders.

/// Marks a value that the operator must supply.
pub const PLACEHOLDER: &str = "FILL_IN";

/// The starting point for a provider's channels.
pub struct Setup {
    /// The keys of a `[[channels]]` entry that depend on the provider, as TOML.
    pub entry: &'static str,
    /// The keys file.
    pub keys_file: &'static str,
}

/// Describes each line of a TOML text that still has a placeholder, without quoting values.
pub fn unfilled(text: &str) -> impl Iterator<Item = String> {
    (1_usize..).zip(text.lines()).filter_map(|(number, line)| {
        let (key, value) = line.split('#').next()?.split_once('=')?;
        let mut words = value.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let is_unfilled = words.any(|word| word == PLACEHOLDER);
        is_unfilled.then(|| format!("line {number}, {}: replace {PLACEHOLDER}", key.trim()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeysFile, PROVIDERS};
    use std::path::Path;

    #[test]
    fn only_a_whole_word_in_a_value_is_a_placeholder() {
        let text = "# a = 'FILL_IN'\nb = 'REFILL_INC' # FILL_IN\nc = ['https://FILL_IN']";
        assert_eq!(Vec::from_iter(unfilled(text)), ["line 3, c: replace FILL_IN"]);
    }

    #[test]
    fn a_template_loads_only_when_it_is_filled_in() {
        for provider in PROVIDERS {
            let load = |text: &str| {
                let (path, files) = (Path::new("keys"), vec![("keys", text.as_bytes().to_vec())]);
                let file = KeysFile { path, callbacks: "", access: "", now_s: 0, files: &files };
                (provider.load)(provider.products[0], &file).map(|loaded| loaded.broken.len())
            };
            let template = provider.setup.keys_file;
            assert!(load(template).unwrap_err().message.contains("replace FILL_IN"));
            let filled = template
                .replace("term_id = \"FILL_IN", "term_id = \"00000001")
                .replace("mer_id = \"FILL_IN", "mer_id = \"777290058110048")
                .replace("appid = \"FILL_IN", "appid = \"wx0c3d8453ba551550")
                .replace(PLACEHOLDER, "2021013962408547");
            assert_eq!(load(&filled), Ok(1), "{}: only the credentials are missing", provider.kind);
        }
    }
}

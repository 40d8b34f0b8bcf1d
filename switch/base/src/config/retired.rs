//! Retired keys: earlier versions read them, and this one accepts and ignores them.

/// The section and name of each retired key.
const RETIRED: [(&str, &str); 4] = [
    ("worker", "awake_latency_us"),
    ("worker", "awake_share_percent"),
    ("worker", "cpu"),
    ("worker", "delay_target_ms"),
];

/// Removes the retired keys from `table`, regardless of their values, and returns their names.
pub(super) fn remove(table: &mut toml::Table) -> Vec<String> {
    let mut found = Vec::new();
    for (section, key) in RETIRED {
        let entries = table.get_mut(section).and_then(toml::Value::as_table_mut);
        if entries.and_then(|entries| entries.remove(key)).is_some() {
            found.push(format!("{section}.{key}"));
        }
    }
    found
}

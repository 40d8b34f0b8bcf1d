
/// Whether this mutant is on. With `MUTANTS_REACHED`, it also leaves a file in that directory.
fn mutant(number: usize) -> bool {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
    static REACHED: [AtomicBool; 1 << 14] = [const { AtomicBool::new(false) }; 1 << 14];
    static IS_ON: [AtomicBool; 1 << 14] = [const { AtomicBool::new(false) }; 1 << 14];
    if !REACHED[number].load(std::sync::atomic::Ordering::Acquire) {
        if let Ok(dir) = std::env::var("MUTANTS_REACHED") {
            std::fs::write(format!("{dir}/{number}"), "").unwrap();
        }
        IS_ON[number].store(std::env::var("MUTANT") == Ok(number.to_string()), Relaxed);
        REACHED[number].store(true, std::sync::atomic::Ordering::Release);
    }
    IS_ON[number].load(Relaxed)
}

//! The memory of inference. There is a single test, so that nothing else allocates meanwhile. An allocation beyond
//! the limit ends it.

use std::alloc::System;

use cap::Cap;
use ottla_schema::infer::{Inferred, Sample};

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

#[test]
fn inference_needs_at_most_ten_times_its_sample() {
    let deep = "[".repeat(90) + "1" + &"]".repeat(90);
    let keys = Vec::from_iter((0..100_000).map(|n| format!(r#""k{n:x}":1"#)));
    for records in [
        vec![format!("[{}1]", "1,".repeat(500_000))],
        vec![format!("[{}{{}}]", r#"{"":1},"#.repeat(150_000))],
        vec![format!("[{}]", [deep.as_str(); 5000].join(","))],
        vec![format!("{{{}}}", keys.join(","))],
        Vec::from_iter(keys.iter().map(|member| format!("{{{member}}}"))),
    ] {
        let bytes: usize = records.iter().map(String::len).sum();
        ALLOCATOR.set_limit(ALLOCATOR.allocated() + 10 * bytes).expect("less is in use");
        let (mut inferred, mut sample) = (Inferred::default(), Sample::default());
        records.iter().for_each(|record| sample.add(record.as_bytes()).expect("it is JSON"));
        inferred.evolve(&sample);
        ALLOCATOR.set_limit(usize::MAX).expect("there is no limit");
        assert_eq!(inferred.version(), 1);
    }
}

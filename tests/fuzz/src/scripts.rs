//! The batch scripts of `orlop queue submit`.

use anyhow::{Result, ensure};
use orlop_apimachinery::names;
use orlop_submit::{BatchOptions, Context, JOB_IDS, Plan, Script};

pub(crate) fn seeds() -> Result<Vec<Vec<u8>>> {
    let scripts = [
        "#!/usr/bin/env bash\r\n#SBATCH --image=i -J 'a b' -t 1-2:3:4 -a 1-9:2,20%3 -o %x/%3a # c\r\nsrun a\r\n",
        "#SBATCH --image i -N 2-4 -n 5 --gres=gpu:2 --mem-per-cpu 2G\n#SBATCH --signal B:USR1@9\nmpirun a",
        "#SBATCH --image i -G 4 --cpus-per-gpu 2 -d afterok:a:b -C a=b --export ALL,A=$(B) -D ~/a\n",
        "#SBATCH --image i -C (a=b|c=d)&e=f -x n[01-3,7]x[1-2],m --exclusive -A a -m block:cyclic\n",
    ];
    Ok(scripts.map(Vec::from).into())
}

/// An accepted script gives a Job with a valid name and a bounded number of pods.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    let context = Context {
        id: JOB_IDS.start,
        mandatory_queue: Some("lab".to_owned()),
        home: Some("/home/ann".into()),
        directory: "/home/ann".into(),
        nodes: Some(Vec::new()),
        ..Context::default()
    };
    let Ok(script) = Script::new("a.sh", input) else { return Ok(()) };
    let Ok(plan) = Plan::batch(context, BatchOptions::default(), script, Vec::new()) else {
        return Ok(());
    };

    let pods = plan.job()["spec"]["completions"].as_u64();
    ensure!(matches!(pods, Some(1..=10_000)), "the Job has {pods:?} pods");
    ensure!(names::dns1123_label(&format!("{}-9999", plan.name)).is_empty(), "invalid name {:?}", plan.name);
    Ok(())
}

use super::*;

fn namespace(name: &str, annotations: &Value) -> Arc<Object> {
    let metadata = json!({"name": name, "labels": {QUEUE_LABEL: "course"}, "annotations": annotations});
    Arc::new(Object::from_value(&json!({"metadata": metadata})).unwrap())
}

/// Reads `NAME --flag VALUE...`.
fn options(line: &str) -> Options {
    let mut words = line.split(' ');
    let mut options = Options { name: words.next().unwrap().to_owned(), ..Options::default() };

    while let Some(flag) = words.next() {
        let value = words.next().unwrap_or_default().to_owned();
        match flag {
            "-n" => options.namespace = Some(value),
            "--queue" => options.queue = Some(value),
            "--home" => options.home = Some(value),
            "--subject" => options.subject = Some(value),
            "--uid" => options.uid = Some(value.parse().unwrap()),
            "--groups" => options.groups = value.split_terminator(',').map(|id| id.parse().ok()).collect(),
            _ => unreachable!("{flag}"),
        }
    }
    options
}

fn resolve(line: &str, namespaces: &[Arc<Object>]) -> Result<User> {
    let queues = [
        json!({"metadata": {"name": "lab"}, "spec": {"homes": {"path": "/home/"}}}),
        json!({"metadata": {"name": "course"}, "spec": {"parent": "lab"}}),
        json!({"metadata": {"name": "ci"}, "spec": {}}),
    ];
    let queues = QueueTree::new(queues.map(|queue| serde_json::from_value(queue).unwrap()));

    User::resolve(&options(line), namespaces, &queues, |name| {
        Ok(match name {
            "Jane.Doe" => Some(Account { uid: 1001, gid: 100, groups: vec![200, 300] }),
            "daemon" => Some(Account { uid: 1, gid: 1, groups: Vec::new() }),
            _ => None,
        })
    })
}

#[test]
fn defaults_come_from_the_host_and_the_parent_queue() {
    assert_eq!(
        resolve("Jane.Doe --queue course", &[]).unwrap().to_string(),
        "user Jane.Doe: namespace jane-doe, queue course, home /home/Jane.Doe, UID 1001, GID 100, groups [200,300]"
    );

    let namesake = resolve("Jane.Doe --queue course --uid 5000", &[]).unwrap();
    assert_eq!(namesake.account, Account { uid: 5000, gid: 5000, groups: Vec::new() });
}

#[test]
fn a_second_run_keeps_the_omitted_settings() {
    let first =
        resolve("bob -n b --queue course --uid 500 --groups 7,8 --home /a/b --subject oidc:b", &[]).unwrap();
    let namespaces = [namespace("b", &first.annotations())];

    let second = resolve("bob", &namespaces).unwrap();
    assert_eq!(second.to_string(), first.to_string());
    assert_eq!(second.subject, first.subject);
    assert!(resolve("bob --groups", &namespaces).unwrap().account.groups.is_empty());
}

#[test]
fn a_home_cannot_contain_another() {
    let ann = resolve("ann --queue lab --uid 2001 --home /mnt/home/ann", &[]).unwrap();
    let namespaces = [namespace("ann", &ann.annotations())];

    let error = resolve("an --queue lab --uid 2002 --home /mnt/home", &namespaces).unwrap_err();
    assert!(error.to_string().contains("contains the home"), "{error}");
    resolve("an --queue lab --uid 2002 --home /mnt/home/an", &namespaces).unwrap();
}

#[test]
fn unsafe_or_incomplete_settings_are_refused() {
    let jane = resolve("Jane.Doe --queue course", &[]).unwrap();
    let namespaces = [namespace("jane-doe", &jane.annotations()), namespace("shop", &json!({}))];

    for (line, expected) in [
        ("shop --uid 2000", "was not created for shop"),
        ("jane_doe --uid 2000", "was not created for jane_doe"),
        ("kubernetes-admin -n bob", "reserved"),
        ("bob -n kube-new", "reserved"),
        ("bob --subject system:anonymous", "reserved"),
        ("../bob", "invalid login name"),
        ("daemon", "system account"),
        ("bob", "no user bob"),
        ("bob --uid 0", "ID 0; use --uid"),
        ("bob --uid 4294967295", "use --uid"),
        ("bob --uid 2000 --groups 5,0", "ID 0; use --groups"),
        ("bob --uid 2000", "--queue: lab, course"),
        ("bob --uid 2000 --queue gpu", "no BatchQueue gpu"),
        ("bob --uid 2000 --queue ci", "spec.homes.path"),
        ("bob --uid 2000 --queue ci --home /home", "invalid home"),
        ("bob --uid 2000 --queue ci --home /home//Jane.Doe/", "belongs to the user"),
        ("bob --uid 1001 --queue lab", "belongs to the user"),
        ("Jane.Doe --uid 2000", "already has the UID 1001"),
        ("Jane.Doe --home /home/jane", "already has the home"),
    ] {
        let error = resolve(line, &namespaces).unwrap_err().to_string();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

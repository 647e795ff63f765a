//! Tests of profiles as users write them.

use super::*;

fn known() -> Vec<String> {
    DEFAULT_PLUGINS.iter().map(|(name, _)| (*name).to_owned()).chain(["Custom".to_owned()]).collect()
}

fn parse(profiles: &str) -> Result<SchedulerConfig, String> {
    let yaml =
        format!("apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n{profiles}");
    SchedulerConfig::parse(&yaml, &known()).map_err(|e| e.to_string())
}

fn plugin<'a>(config: &'a SchedulerConfig, name: &str) -> Option<&'a PluginSpec> {
    config.profiles[0].plugins.iter().find(|p| p.name == name)
}

#[test]
fn the_shipped_file_is_the_default() {
    let shipped = SchedulerConfig::parse(DEFAULT_CONFIG, &known()).unwrap();
    assert_eq!(shipped.profiles.len(), 1);
    let names: Vec<&str> = shipped.profiles[0].plugins.iter().map(|p| p.name.as_str()).collect();
    assert_eq!(names, DEFAULT_PLUGINS.map(|(name, _)| name));
    assert_eq!(plugin(&shipped, "TaintToleration").unwrap().weight, 3);
    assert_eq!(plugin(&shipped, "NodeName").unwrap().weight, 1);
    assert_eq!(shipped.backoff, Backoff::default());
    assert_eq!(shipped.profiles[0].orders, []);
}

#[test]
fn a_default_plugin_that_does_not_exist_is_left_out() {
    let known = ["NodeName".to_owned(), "TaintToleration".to_owned()];
    let config = SchedulerConfig::parse(DEFAULT_CONFIG, &known).unwrap();
    let names: Vec<&str> = config.profiles[0].plugins.iter().map(|p| p.name.as_str()).collect();
    assert_eq!(names, ["NodeName", "TaintToleration"]);
}

#[test]
fn a_disabled_plugin_is_omitted_and_an_unknown_one_is_rejected() {
    let yaml = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nprofiles:\n- plugins:\n    \
                multiPoint: {enabled: [{name: Off}, {name: Custom}]}\n    score: {enabled: [{name: Off, weight: 2}]}\n";
    let off = ["Off".to_owned(), "Custom".to_owned()];
    let config = SchedulerConfig::parse_without(yaml, &known(), &off).unwrap();
    assert!(plugin(&config, "Off").is_none() && plugin(&config, "Custom").is_some());
    let refused = SchedulerConfig::parse(yaml, &known()).unwrap_err().to_string();
    assert!(refused.contains("plugin \"Off\" does not exist"), "{refused}");
}

#[test]
fn missing_plugins_can_be_omitted_at_startup() {
    let yaml = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nprofiles:\n- plugins:\n    \
                multiPoint: {enabled: [{name: Gone}, {name: Custom}]}\n    permit: {enabled: [{name: Gone}]}\n";
    let (config, missing) = SchedulerConfig::parse_omitting_missing(yaml, &known()).unwrap();
    assert_eq!(missing.into_iter().collect::<Vec<_>>(), ["Gone"]);
    assert!(plugin(&config, "Gone").is_none() && plugin(&config, "Custom").is_some());
    assert!(SchedulerConfig::parse_omitting_missing("apiVersion: v1", &known()).is_err());
}

#[test]
fn extension_points_have_their_own_order() {
    let config = parse(
        "profiles:
- plugins:
    multiPoint: {enabled: [{name: Custom}, {name: NodeAffinity}]}
    filter: {enabled: [{name: TaintToleration}, {name: NodeName}], disabled: [{name: NodePorts}]}
    score: {enabled: [{name: Custom, weight: 4}, {name: ImageLocality}]}
    permit: {disabled: [{name: Custom}]}
    postFilter: {disabled: [{name: '*'}], enabled: [{name: Custom}]}
",
    )
    .unwrap();
    let names: Vec<&str> = config.profiles[0].plugins.iter().map(|p| p.name.as_str()).take(4).collect();
    assert_eq!(names, ["TaintToleration", "NodeName", "SchedulingGates", "PrioritySort"]);
    let ports = plugin(&config, "NodePorts").unwrap().hooks;
    assert!(!ports.has(Hooks::FILTER) && !ports.has(Hooks::OVERLAY) && ports.has(Hooks::SCORE));
    // A default plugin that is listed again without a weight gets the weight 1.
    assert_eq!(plugin(&config, "NodeAffinity").unwrap().weight, 1);
    let custom = plugin(&config, "Custom").unwrap();
    assert_eq!(custom.weight, 4);
    assert!(custom.hooks.has(Hooks::RESERVE) && !custom.hooks.has(Hooks::PERMIT));
    assert!(custom.hooks.has(Hooks::POST_FILTER));
    assert!(custom.hooks.has(Hooks::REBALANCE) && !ports.has(Hooks::REBALANCE));
    assert!(!plugin(&config, "DefaultPreemption").unwrap().hooks.has(Hooks::POST_FILTER));
    let [scores, ..] = &config.profiles[0].orders[..] else { panic!("scores have their own order") };
    assert_eq!(
        (scores.0, &scores.1[..2]),
        (Hooks::SCORE, &["Custom".to_owned(), "ImageLocality".to_owned()][..])
    );
}

#[test]
fn weights_disabling_and_additions() {
    let config = parse(
        "profiles:
- schedulerName: mine
  percentageOfNodesToScore: 10
  plugins:
    multiPoint:
      enabled: [{name: Custom, weight: 7}]
      disabled: [{name: ImageLocality}]
    score:
      disabled: [{name: TaintToleration}]
      enabled: [{name: NodeAffinity, weight: 9}]
  pluginConfig:
  - name: Custom
    args: {apiVersion: v1, kind: CustomArgs, x: 1}
",
    )
    .unwrap();
    assert_eq!(config.profiles[0].scheduler_name, "mine");
    assert_eq!(plugin(&config, "ImageLocality"), None);
    let taints = plugin(&config, "TaintToleration").unwrap();
    assert_eq!((taints.hooks.has(Hooks::FILTER), taints.hooks.has(Hooks::SCORE)), (true, false));
    assert_eq!(plugin(&config, "NodeAffinity").unwrap().weight, 9);
    let custom = plugin(&config, "Custom").unwrap();
    assert_eq!((custom.weight, custom.args.clone()), (7, serde_json::json!({"x": 1})));
}

#[test]
fn everything_off_but_one() {
    let config = parse(
        "profiles:
- plugins:
    multiPoint: {disabled: [{name: '*'}]}
    filter: {enabled: [{name: NodeName}]}
",
    )
    .unwrap();
    let [only] = &config.profiles[0].plugins[..] else { panic!("more than one") };
    assert_eq!(
        (only.name.as_str(), only.hooks.has(Hooks::FILTER), only.hooks.has(Hooks::SCORE)),
        ("NodeName", true, false)
    );
}

#[test]
fn all_profiles_must_use_the_same_queue_sort() {
    const ALONE: &str = "queueSort: {enabled: [{name: Custom}], disabled: [{name: '*'}]}";
    let sorts = |name: &str| [PRIORITY_SORT, "Custom"].contains(&name);
    let check = |first: &str, second: &str| {
        let config =
            parse(&format!("profiles: [{{schedulerName: a, {first}}}, {{schedulerName: b, {second}}}]"));
        config.unwrap().check_queue_sort(sorts).map_err(|e| e.to_string())
    };
    let plugins = |plugins: &str| format!("plugins: {{{plugins}}}");
    let with = |plugins: &str, x: u32| {
        format!("plugins: {{{plugins}}}, pluginConfig: [{{name: Custom, args: {{x: {x}}}}}]")
    };
    let wide = "multiPoint: {enabled: [{name: Custom}]}";
    let first = format!("{wide}, queueSort: {{enabled: [{{name: Custom}}]}}");
    let none = "multiPoint: {disabled: [{name: '*'}]}, filter: {enabled: [{name: NodeName}]}";
    for (one, other) in [
        (String::new(), String::new()),
        (with(ALONE, 1), with(ALONE, 1)),
        (plugins(ALONE), plugins(&first)),
        // The first plugin decides, and the default is to sort by priority.
        (String::new(), with(wide, 1)),
        (plugins(none), String::new()),
        // Plugins that do not implement queue sort are ignored.
        (plugins("queueSort: {enabled: [{name: NodeName}]}"), String::new()),
    ] {
        assert_eq!(check(&one, &other), Ok(()), "{one} / {other}");
    }
    let reported = "profiles[1].plugins.queueSort: different queue sort plugins for profile \"b\": \"Custom\", \
                first: \"PrioritySort\" of profile \"a\"";
    for second in [plugins(ALONE), plugins(&first)] {
        let refused = check("", &second).unwrap_err();
        assert!(refused.ends_with(reported), "{refused}");
    }
    let refused = check(&with(ALONE, 1), &plugins(none)).unwrap_err();
    assert!(refused.contains("\"PrioritySort\", first: \"Custom\""), "{refused}");
    let refused = check(&with(ALONE, 1), &with(ALONE, 2)).unwrap_err();
    let reported = "profiles[1].pluginConfig: different queue sort plugin args for profile \"b\": \"Custom\" has other args in \
                profile \"a\"";
    assert!(refused.ends_with(reported), "{refused}");
}

#[test]
fn names_without_an_effect_are_found() {
    let yaml = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n\
                profiles: [{plugins: {score: {disabled: [{name: '*'}, {name: NodeNmae}]}},\n\
                            pluginConfig: [{name: Other, args: {}}, {name: NodeName, args: {}}]}]\n";
    let found = SchedulerConfig::unknown_plugins(yaml, &["NodeName".to_owned()]);
    let expected = [("profiles[0].plugins", "NodeNmae"), ("profiles[0].pluginConfig", "Other")];
    assert_eq!(found, expected.map(|(place, name)| (place.to_owned(), name.to_owned())));
}

#[test]
fn errors_name_the_field() {
    for (yaml, says) in [
        ("profiles: [{plugins: {multiPoint: {enabled: [{name: Nope}]}}}]", "plugin \"Nope\" does not exist"),
        ("profiles: [{}, {}]", "profiles[1].schedulerName: Duplicate value"),
        ("extenders: [{urlPrefix: x}]", "extenders: not supported"),
        ("podInitialBackoffSeconds: 20", "podMaxBackoffSeconds"),
        ("profiles: [{nope: 1}]", "malformed"),
        ("percentageOfNodesToScore: 101", "range"),
        ("profiles: [{plugins: {nope: {}}}]", "malformed"),
        (
            "profiles: [{plugins: {multiPoint: {enabled: [{name: Custom}, {name: Custom}]}}}]",
            "already registered",
        ),
        ("profiles: [{plugins: {queueSort: {enabled: [{name: Custom}, {name: PrioritySort}]}}}]", "only one"),
        (
            "profiles: [{plugins: {score: {enabled: [{name: Custom, weight: -1}]}}}]",
            "score.enabled[0]: weight",
        ),
    ] {
        let error = parse(yaml).unwrap_err();
        assert!(error.contains(says), "{yaml}: {error}");
    }
}

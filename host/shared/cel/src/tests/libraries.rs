//! Tests of Kubernetes' CEL libraries.

use super::{fails, is_true};

#[test]
fn strings_are_counted_in_characters() {
    is_true(&[
        "'hello'.charAt(4) == 'o' && 'hello'.charAt(5) == ''",
        "'日本語'.substring(1) == '本語' && 'hello'.substring(1, 3) == 'el'",
        "'hello'.indexOf('l') == 2 && 'hello'.lastIndexOf('l') == 3 && 'hello'.indexOf('x') == -1",
        "'hello'.indexOf('l', 3) == 3 && 'hello'.lastIndexOf('l', 2) == 2 && 'hello'.indexOf('') == 0",
        "' a '.trim() == 'a' && 'AbÉ'.lowerAscii() == 'abÉ' && 'ab'.upperAscii() == 'AB'",
        "'a,b,c'.split(',') == ['a', 'b', 'c'] && 'a,b,c'.split(',', 2) == ['a', 'b,c'] && 'ab'.split('') == ['a', 'b']",
        "'aXbX'.replace('X', '-') == 'a-b-' && 'aXbX'.replace('X', '-', 1) == 'a-bX'",
        "['a', 'b'].join('-') == 'a-b' && ['a', 'b'].join() == 'ab'",
        "'a'.startsWith('') && 'abc'.endsWith('bc') && 'abc'.contains('b')",
        r#"strings.quote('a"b') == '"a\\"b"'"#,
        "'%s is %d%%, %.2f, %x'.format(['x', 5, 1.0, 255]) == 'x is 5%, 1.00, ff'",
        r#"'%s'.format([['a', 1]]) == '["a", 1]' && '%s'.format([{'k': true}]) == '{"k":true}'"#,
        "'%e'.format([1234.5]) == '1.234500e+03' && '%b'.format([5]) == '101'",
    ]);
    fails(&[
        ("'abc'.charAt(4)", "index out of range: 4"),
        ("'abc'.substring(2, 1)", "invalid substring range. start: 2, end: 1"),
        (
            "dyn('%d').format(['a'])",
            "error during formatting: decimal clause can only be used on integers, was given string",
        ),
    ]);
}

#[test]
fn lists_and_sets_are_compared() {
    is_true(&[
        "[1, 2, 2].isSorted() && ![2, 1].isSorted() && [1, 2].sum() == 3 && [0.5, 1.5].max() == 1.5",
        "['b', 'a'].min() == 'a' && [1, 2, 1].indexOf(1) == 0 && [1, 2, 1].lastIndexOf(1) == 2",
        "[1, 2, 3].slice(1, 3) == [2, 3] && dyn([[[1]], [[2]]]).flatten(5) == [1, 2] && [[1], [2]].flatten() == [1, 2]",
        "[3, 1, 2].sort() == [1, 2, 3] && [1, 1, 2].distinct() == [1, 2] && [1, 2].reverse() == [2, 1]",
        "lists.range(3) == [0, 1, 2]",
        "sets.contains([1, 2], [2]) && sets.equivalent([1, 2], [2, 1, 1]) && !sets.intersects([1], [2])",
    ]);
    fails(&[
        ("[0].slice(1, 0).max()", "cannot slice(1, 0), start index must be less than or equal to end index"),
        ("[1].filter(x, x > 1).max()", "max called on empty list"),
        ("[1][1]", "index out of bounds: 1"),
        ("{'a': 1}['b']", "no such key: b"),
    ]);
}

#[test]
fn patterns_are_found() {
    is_true(&[
        r"'abc123'.matches('[a-z]+\\d+') && matches('x', '^x$')",
        "'abc 123'.find('[0-9]+') == '123' && 'abc'.find('[0-9]') == ''",
        "'1 2 3'.findAll('[0-9]') == ['1', '2', '3'] && '1 2 3'.findAll('[0-9]', 2) == ['1', '2']",
    ]);
}

#[test]
fn quantities_and_versions_are_ordered() {
    is_true(&[
        "quantity('1Gi').isGreaterThan(quantity('1G')) && quantity('500m').add(quantity('500m')) == quantity('1')",
        "quantity('2').sub(1).asInteger() == 1 && quantity('1.5').asApproximateFloat() == 1.5",
        "isQuantity('1k') && !isQuantity('1kk') && quantity('-1').sign() == -1 && !quantity('1m').isInteger()",
        "semver('1.2.3').isLessThan(semver('1.10.0')) && semver('v1.2', true).minor() == 2 && !isSemver('1.2')",
        "semver('1.2.3').compareTo(semver('1.2.3+build')) == 0",
    ]);
    fails(&[("quantity('1.5').asInteger()", "cannot convert value to integer")]);
}

#[test]
fn addresses_urls_and_formats_are_read() {
    is_true(&[
        "ip('::1').isLoopback() && ip('10.0.0.1').family() == 4 && !isIP('10.0.0.256') && !isIP('::ffff:1.2.3.4')",
        "ip.isCanonical('2001:db8::1') && !ip.isCanonical('2001:DB8::1') && string(ip('127.0.0.1')) == '127.0.0.1'",
        "cidr('10.0.0.0/8').containsIP('10.2.3.4') && !cidr('10.0.0.0/8').containsIP(ip('11.0.0.1'))",
        "cidr('10.0.0.0/8').containsCIDR('10.1.0.0/16') && !cidr('10.1.0.0/16').containsCIDR('10.0.0.0/8')",
        "cidr('10.1.2.3/8').masked() == cidr('10.0.0.0/8') && cidr('::/0').prefixLength() == 0",
        "cidr('10.1.2.3/8').ip() == ip('10.1.2.3') && !isCIDR('10.0.0.0')",
        "url('https://user@example.com:80/a b?k=v&k=w#f').getHost() == 'example.com:80'",
        "url('https://[::1]:80/').getHostname() == '::1' && url('https://[::1]:80/').getPort() == '80'",
        "url('https://example.com/a b?k=v&k=w').getQuery() == {'k': ['v', 'w']}",
        "url('https://example.com/a b').getEscapedPath() == '/a%20b' && isURL('/path') && !isURL('path')",
        "!format.dns1123Label().validate('my-name').hasValue() && format.dns1123Label().validate('A').hasValue()",
        "format.named('uuid').value().validate('x').value() == ['does not match the UUID format']",
        "!format.dns1123LabelPrefix().validate('my-').hasValue()",
        "jsonpatch.escapeKey('a/b~c') == 'a~1b~0c'",
    ]);
}

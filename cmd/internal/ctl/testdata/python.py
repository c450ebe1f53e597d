# Writes testdata/python.jsonl: values, and how PyYAML and Python's json write them. Run it with Patroni's Python:
#   python3 testdata/python.py > testdata/python.jsonl
import json
import random

import yaml

random.seed(7)
pieces = ['a', 'b c', ' ', '  ', ':', ': ', ' #', '#', '-', '- ', '?', ',', '[', ']', '{', '}', '\n', '\n\n', '"', "'", '\\', '\t', 'ä', '漢', '😀', '\x07',
          '\x85', '\u2028', '\xa0', '\ufeff', '%', '@', '`', '!', '&', '*', '|', '>', '=', '~', '---', '...', '1', '0', '0x1F', '1_000', '.5', 'e+3',
          'yes', 'null', '2026-01-01', ':30', '<<', 'word ' * 12, 'long' * 30]


def text():
    return ''.join(random.choice(pieces) for _ in range(random.choice([1, 1, 1, 2, 2, 3, 4, 6, 10, 25])))


def value(depth):
    kind = random.random()
    if depth > 3 or kind < 0.5:
        return text()
    if kind < 0.7:
        return random.choice([None, True, False, 0, -1, 12345678901234567890, 1.5, 10.0, 1e20, 1e-7, 1e16, 123456789.125, 1e-4, 0.00001, -2.5e300])
    if kind < 0.85:
        return [value(depth + 1) for _ in range(random.randint(0, 4))]
    return {text()[:random.choice([5, 20, 200])]: value(depth + 1) for _ in range(random.randint(0, 4))}


def write(v):
    block, flow = (yaml.safe_dump(v, default_flow_style=f, encoding=None, allow_unicode=True, width=200) for f in (False, True))
    print(json.dumps({'value': v, 'block': block, 'flow': flow.strip(), 'json': json.dumps(v, sort_keys=True)}))


for t in ['', ' ', 'y', 'n', 'yes', 'on', 'Off', 'NULL', '~', '1', '-1', '+1', '010', '08', '0o7', '0x', '0b1', '1e3', '1.0e+3', '1.', '.5', '-.5', '.inf', '.NaN',
          '1:30', '1:30.5', '2026-01-01', '2026-1-1', '2026-01-01 10:00:00', '2026-01-01T10:00:00Z', '<<', '=', '!', '&a', '- a', '-a', '-', '?', '? a', '?a', ':', ':a', 'a:',
          'a: b', 'a:b', 'a #b', 'a#b', '#a', 'a\nb', 'a\n\nb\n', ' a', 'a ', 'a \nb', 'a\n b', "it's", 'say "x"', 'tab\t', '%a', '@a', '`a', '[a]', '{a}', 'a,b', 'a[0]', '|', '>']:
    write({'k': t, t: 'v', 'l': [t]})
script = 'set -e\ncp "$1" /archive/\n'
words = 'word ' * 40 + 'end'
for t in ['TRUE', 'No', 'y', 'None', 'nUll', '1_000', '0x1F', '0b101', '-0', '1E+5', '1.5e+3', '1.5e3', '+.inf', '1.2.3', '0.0.0.0/0', '12:30:45', '190:20:30.5', '12:60', '10:00',
          '2026-13-45', '2026-01-01t1:00:00.5 +1:30', 'a\tb', 'ünïcode', '漢字: 1', '😀', 'a😀\n', '\xa0', '\u200b', '\ufeff', '\x7f', '\x85', 'a\u2028b', '  two  ', 'a  b', ' \n', '\n', '\n\n',
          script, script[:-1], script.replace('\n', '\n  '), '\n' + script, words, words + ' ', words + ': ', words + '\n' + words, words + '\t' + words, words.replace(' ', '  '),
          words.replace(' ', '\t'), words.replace('d w', "d 'w'"), words + '\n ' + words, 'x' * 210, 'x' * 122, 'x' * 123, 'é' * 122, 'é' * 200 + ' é é', '\\' * 110 + '\x07', "'" * 199 + ' a b']:
    write({'k': [{t: [t]}]})
for v in [{}, [], [[]], [{}], {'a': {}, 'b': [], 'c': [[], {}]}, [[['a', 'b'], 'c'], [{'d': ['e', {'f': 'g'}], 'h': {'i': ['j']}}]], [None, True, False, 0, -1, 1.0, 1e16, 1e15, 1e-5, 0.0001, -0.0],
          {'x' * 130: {'a': 1}, 'y' * 130: ['a', ['b']], 'z' * 130: {}, '': [1], 'a\nb': [{'c': 2}]}, [{'x' * 130: [{'y' * 130: 'z'}]}], {'k%d' % i: ['v%d' % i, i] for i in range(40)}]:
    write(v)
for _ in range(600):
    v = value(0)
    if isinstance(v, (dict, list)) and v:
        write(v)

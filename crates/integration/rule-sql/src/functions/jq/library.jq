# The jq functions that need no Rust. A definition can use only those before it. Names with `_` implement syntax.
def empty: [][];
def not: if . then false else true end;
def select(f): if f then . else empty end;
def map(f): [.[] | f];
def _and(a; b): if a then b | not | not else false end;
def _or(a; b): if a then true else b | not | not end;
def _alternative(a; b): [a? | select(.)] as $found | if $found == [] then b else $found[] end;
def getpath($keys): reduce $keys[] as $key (.; .[$key]);
def delpaths($all): reduce ($all | _group_by(.) | reverse[][0]) as $keys (.; _delpath($keys));
def del(f): delpaths([path(f)]);
def _assign(target; $value): reduce path(target) as $keys (.; setpath($keys; $value));
def _update(target; f):
  reduce path(target) as $keys ([., []];
    [.[0] | getpath($keys) | f] as $new
    | if $new == [] then [.[0], .[1] + [$keys]] else [(.[0] | setpath($keys; $new[0])), .[1]] end)
  | .[1] as $removed | .[0] | delpaths($removed);
def add: [.[]] | _add;
def map_values(f):
  if type == "object" then [{}, (keys[] as $key | {($key): [.[$key] | f][:1][]})] | _add else map([f][:1][]) end;
def any(all; f): [all | select(f)] != [];
def all(all; f): [all | select(f | not)] == [];
def any(f): any(.[]; f);
def all(f): all(.[]; f);
def any: any(.);
def all: all(.);
def first: .[0];
def last: .[-1];
def limit($count; f): [f][:$count][];
def first(f): limit(1; f);
def range($from; $to; $step): _range($from; $to; $step)[];
def range($from; $to): range($from; $to; 1);
def range($to): range(0; $to);
def values: select(. != null);
def numbers: select(type == "number");
def strings: select(type == "string");
def arrays: select(type == "array");
def objects: select(type == "object");
def scalars: select(type != "array" and type != "object");
def keys_unsorted: keys;
def to_entries: . as $all | keys | map({key: ., value: $all[.]});
def from_entries:
  map({(.key // .name // .Key // .Name): (if has("value") then .value else .Value end)}) | add // {};
def with_entries(f): to_entries | map(f) | from_entries;
def group_by(f): _group_by(map([f]));
def sort_by(f): [group_by(f)[][]];
def unique_by(f): group_by(f) | map(first);
def min_by(f): sort_by(f) | first;
def max_by(f): sort_by(f) | last;
def sort: sort_by(.);
def unique: unique_by(.);
def min: min_by(.);
def max: max_by(.);
def flatten($levels): map(if type == "array" and $levels > 0 then flatten($levels - 1)[] else . end);
def flatten: flatten(1000);
def transpose: . as $rows | [range(map(length) | max // 0) as $column | $rows | map(.[$column])];
def recurse: ., (.[]? | recurse);
def paths: path(.[]? | recurse);
def paths(f): path(.[]? | recurse | select(f));
def walk(f): if type == "array" then map(walk(f)) elif type == "object" then map_values(walk(f)) else . end | f;
def tostring: if type == "string" then . else tojson end;
def fabs: if . < 0 then -. else . end;
def floor: _sql("floor"; .);
def ceil: _sql("ceil"; .);
def round: _sql("round"; .);
def sqrt: _sql("sqrt"; .);
def log: _sql("ln"; .);
def log10: _sql("log10"; .);
def exp: _sql("exp"; .);
def pow(a; b): _sql("power"; a; b);
def now: _sql("timestamp") / 1000;
def todate: _sql("format_date"; "second"; "Z"; "%Y-%m-%dT%H:%M:%SZ"; floor);
def fromdate: _sql("rfc3339_to_unix_ts"; .);
def todateiso8601: todate;
def fromdateiso8601: fromdate;
def fromjson: _sql("json_decode"; .);
def startswith(part): _sql("startswith"; .; part);
def endswith(part): _sql("endswith"; .; part);
def ltrimstr($part): (strings | select(startswith($part)) | .[($part | length):]) // .;
def rtrimstr($part): (strings | select(endswith($part)) | .[:length - ($part | length)]) // .;
def split($separator):
  if . == "" or $separator == "" then [range(length) as $at | .[$at:$at + 1]]
  else _sql("split"; .; $separator; "notrim") end;
def join(separator): _sql("join_to_string"; separator; map(if . == null then "" else tostring end));
def test(pattern): _sql("regex_match"; .; pattern);
# The input of `new` is not an object, so that reading a named group is an error.
def gsub(pattern; new): _sql("regexp_replace"; .; pattern; 0 | new | _sql("replace"; _sql("replace"; .; "\\"; "\\\\"); "$"; "\\$"));

# Before the StatefulSet shrinks: every member whose pod goes leaves the cluster, one after the other, the highest first.
# A member is known by its name, `$PREFIX-<ordinal>`; those with an ordinal of $REPLICAS or more go. Run again it goes on
# where it was. It changes nothing when no member has to go, and nothing when those that stay could not take over. What
# cannot be known ends it with a failure: Helm must not shrink on a guess.
# shellcheck shell=sh
set -u
began=$(date +%s)
# A cluster that nobody reaches for so long is down, and not only busy with an election.
ANSWER_SECONDS=30
line='
'
say() { echo "leave: $*"; }
stop() { say "$*"; exit 1; }
in_time() { [ $(($(date +%s) - began)) -lt "$1" ]; }

# Waiting mends no password.
refused() {
    case $said in
    *"rollcall: 401"* | *"rollcall: 403"*)
        say "$said"
        stop "the cluster does not take the account admin with the password in the secret $SECRET: it was changed, or a" \
            "backup was restored. Put the present one there under admin-password, and upgrade again"
        ;;
    esac
}

# Fills $list with lines of `<name> <state>`. Fails when the program does, and when there is no member in its answer; $said
# has the reason then.
listed() {
    list=
    said=$(rollcall nodes 2>&1) || { refused; return 1; }
    list=$(echo "$said" | awk '$2 ~ /^[0-9]+$/ { print $1, $3 }')
    [ -n "$list" ]
}
# Whether $1 is a member by $list.
member() {
    case "$line$list" in *"$line$1 "*) return 0 ;; esac
    return 1
}

# A network policy lets a new pod through only after a moment.
until listed; do
    in_time "$ANSWER_SECONDS" ||
        stop "no node answers at $ROLLCALL_ADMIN_URL: $said${line}If the whole cluster is down, and this upgrade is to repair" \
            "it: \`helm upgrade --no-hooks\`, with as many replicas as now"
    sleep 2
done

# The members that stay. A name can be there twice while a node that lost its disk is replaced; the one that serves counts.
staying=$(echo "$list" | awk -v prefix="$PREFIX-" -v replicas="$REPLICAS" '
    index($1, prefix) == 1 {
        ordinal = substr($1, length(prefix) + 1)
        if (ordinal ~ /^[0-9]+$/ && ordinal + 0 < replicas + 0 && state[$1] != "alive") state[$1] = $2
    }
    END { for (name in state) print name, state[name] }')
alive=$(echo "$staying" | awk '$2 == "alive"' | wc -l)
drained=$(echo "$staying" | awk '$2 ~ /^drain/ { printf " %s", $1 }')
down=$(echo "$staying" | awk 'NF && $2 != "alive" && $2 !~ /^drain/ { printf " %s", $1 }')
[ -z "$drained" ] ||
    say "drained, so that their pods stay not ready:$drained. A change of settings waits for them, and so does \`helm upgrade --wait\`:" \
        "\`rollcall drain NAME --undo\` lets them serve"

going=$(echo "$list" | awk -v prefix="$PREFIX-" -v replicas="$REPLICAS" '
    index($1, prefix) == 1 {
        ordinal = substr($1, length(prefix) + 1)
        if (ordinal ~ /^[0-9]+$/ && ordinal + 0 >= replicas + 0) print ordinal
    }' | sort -rnu)
[ -n "$going" ] || { say "no member has to go: $REPLICAS replicas are wanted"; exit 0; }

[ -z "$down" ] || stop "nothing leaves while a member that stays is down:$down"
# A drained member is given nothing, so the others have to hold all copies.
[ -z "$drained" ] || [ "$alive" -ge "$COPIES" ] ||
    stop "nothing leaves while$drained is drained: $COPIES copies need as many nodes that serve, and $alive would stay." \
        "\`rollcall drain NAME --undo\` lets it serve; then upgrade again"

for ordinal in $going; do
    name=$PREFIX-$ordinal
    told=no
    # A list that could not be read proves nothing: only one that is there and lacks the name ends the wait.
    until listed && ! member "$name"; do
        in_time "$WAIT_SECONDS" || stop "$name has not left within $WAIT_SECONDS s; upgrade again to go on. $said"
        if [ "$told" = no ] && [ -n "$list" ]; then
            if said=$(rollcall leave "$name" 2>&1); then
                told=yes
            else
                refused
            fi
            say "$said"
        fi
        sleep 2
    done
    say "$name has left"
done

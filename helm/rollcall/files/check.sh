# Tests connect, publish and status queries on every pod. $HOSTS lists the pods' DNS names, separated by spaces.
# $ROLLCALL_USER and $ROLLCALL_PASSWORD are the credentials of a user that may connect, from the secret $SECRET.
# shellcheck shell=sh
set -u
fail() { echo "check: $*"; exit 1; }
# A NetworkPolicy or a service mesh takes a moment to admit a new pod, on each machine separately.
NETWORK_SECONDS=60
deadline=$(($(date +%s) + NETWORK_SECONDS))
for host in $HOSTS; do
    until said=$(rollcall nodes --url "$ADMIN_SCHEME://$host:8081" 2>&1); do
        case $said in
        *"rollcall: 401"* | *"rollcall: 403"*)
            echo "check: $said"
            fail "the cluster rejected the user admin with the password in the secret $SECRET: the password was changed, or a" \
                "backup was restored. Store the current password in that secret under admin-password"
            ;;
        esac
        [ "$(date +%s)" -lt "$deadline" ] || fail "$host does not respond: $said"
        sleep 2
    done
done
# The remaining commands use the plaintext ports.
unset ROLLCALL_CA_FILE
# Prints the status of client $2 as reported by host $1: true or false.
answer() {
    rollcall status "$2" --url "http://$1:8080" --json --retries 20 | sed -n 's/.*"online":\([a-z]*\).*/\1/p'
}
# Waits up to 20 s, because a disconnect is visible only after its claim is released.
awaited() {
    tries=0
    until [ "$(answer "$1" "$2")" = "$3" ]; do
        tries=$((tries + 1))
        [ "$tries" -lt 20 ] || fail "$1 did not report online=$3 for client $2"
        sleep 1
    done
}
# Succeeds if all messages published on one pod reach a subscriber on another. The caller retries, because a leader change
# may be in progress.
published() {
    report=$(rollcall bench publish --target "$1:1883" --subscribe-target "$2:1883" --clients 1 --qos 1 --rate 20 \
        --duration 1s --warm-up 0s --topic-prefix "$3" --username "$ROLLCALL_USER" --json 2>&1) &&
        echo "$report" | grep -q '"missing": 0,' && echo "$report" | grep -q '"unacknowledged": 0,'
}
round=$(date +%s)
number=0
for host in $HOSTS; do
    client=chart-check-$round-$number
    rollcall bench connect --target "$host:1883" --count 1 --id-prefix "$client" --id-digits 1 --hold 120s \
        --username "$ROLLCALL_USER" --timeout 20s >/dev/null &
    connected=$!
    for asked in $HOSTS; do awaited "$asked" "${client}1" true; done
    kill "$connected" || fail "a client could not stay connected to $host"
    wait "$connected" 2>/dev/null
    for asked in $HOSTS; do awaited "$asked" "${client}1" false; done
    # Each pod publishes to the next, and the last to the first, so each sends once and receives once.
    subscriber=$(echo "$HOSTS $HOSTS" | tr ' ' '\n' | awk -v host="$host" 'found { print; exit } $0 == host { found = 1 }')
    tries=0
    until published "$host" "$subscriber" "$client"; do
        tries=$((tries + 1))
        [ "$tries" -lt 5 ] || fail "publishing from $host to $subscriber failed: $report"
        sleep 2
    done
    echo "check: $host passed"
    number=$((number + 1))
done

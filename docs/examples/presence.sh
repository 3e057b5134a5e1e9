#!/usr/bin/env bash
# Tracks online clients until Ctrl-C. Usage: ACCOUNT=user:password presence.sh http://node1:8080 …
# Needs curl and jq. Client ids are kept JSON-encoded.
set -u
declare -A epoch=() online=() # by client id
token=""                      # the resume token, empty for none

ask() { curl --silent --no-buffer --user "$ACCOUNT" "$@"; }

learn() { # applies the reader's rule; arguments: client id, epoch, true or false
    local known=${epoch[$1]:-0} was=${online[$1]:-false}
    if (($2 > known)) || { (($2 == known)) && [[ $was == true && $3 == false ]]; }; then
        epoch[$1]=$2 online[$1]=$3
        echo "$1 $3" >&2
    fi
}

learn_all() { # loads all clients from the given node; fails if the list is incomplete
    local cursor="" page client number is
    epoch=() online=()
    while [[ $cursor != null ]]; do
        page=$(ask --fail --max-time 30 "$1/clients?limit=1000${cursor:+&cursor=$cursor}") || return
        while IFS=$'\t' read -r number is client; do
            learn "$client" "$number" "$is"
        done < <(jq -r '.clients[] | "\(.epoch)\t\(.online)\t\(.client_id | tojson)"' <<<"$page")
        cursor=$(jq -r .cursor <<<"$page")
    done
}

heard() { # handles one event; arguments: node, kind, epoch, client id
    case $2 in
    client_connected) learn "$4" "$3" true ;;
    client_disconnected) learn "$4" "$3" false ;;
    position) [[ -n $token ]] || learn_all "$1" ;; # the list is at least as new as this position
    esac
}

events() { # prints a stream's lines, with data reduced to epoch and client id; times out after 30 idle seconds
    ask --fail --speed-limit 1 --speed-time 30 --write-out 'status:%{http_code}\n' \
        --header "Last-Event-ID: $token" "$1/presence/events" |
        jq --raw-input --raw-output --unbuffered \
            'if startswith("data: ") | not then .
             else "data:" + (.[6:] | fromjson? // {} | "\(.epoch)\t\(.clientid | tojson)") end'
}

follow() { # reads one stream until it ends
    local name value id="" has_id="" kind="" number="" client=""
    while IFS=: read -r name value; do
        case $name in
        id) id=${value# } has_id=1 ;;
        event) kind=${value# } ;;
        data) IFS=$'\t' read -r number client <<<"$value" ;;
        status) [[ $value != 410 ]] || token="" ;;
        "")
            heard "$1" "$kind" "$number" "$client" || return
            [[ -z $has_id ]] || token=$id # a gap has an empty id, which forces a reload
            has_id=""
            ;;
        esac
    done < <(events "$1")
}

state() {
    local client
    for client in "${!epoch[@]}"; do
        echo "{$client: {\"epoch\": ${epoch[$client]}, \"online\": ${online[$client]}}}"
    done | jq --slurp --compact-output 'add // {}'
}

trap 'state; exit' INT TERM
while true; do
    for node in "$@"; do
        follow "$node"
        sleep 0.2
    done
done

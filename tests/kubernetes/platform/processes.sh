# How the control plane and the machines start their programs, and wait for them.
# shellcheck shell=bash
START_SECONDS=180

start() { # LOG COMMAND...: in the background
    "${@:2}" >>"$STATE/log/$1.log" 2>&1 &
}

until_ok() { # COMMAND...
    local end=$((SECONDS + START_SECONDS))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || {
            echo "kubernetes: not within $START_SECONDS s: $*" >&2
            exit 1
        }
        sleep 0.5
    done
}

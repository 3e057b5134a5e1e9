# After an installation, upgrade or rollback: applies the manifests in $FOLDER, which also holds their secrets.
# shellcheck shell=sh
set -eu
cd "$FOLDER"
set -- --retry-for "${WAIT_SECONDS}s"
[ "$PRUNE" != true ] || set -- "$@" "--prune${PRUNE_SECTIONS:+=$PRUNE_SECTIONS}"
[ "$DISCARD_RECORDS" != true ] || set -- "$@" --discard-records
[ "$ALLOW_LOST_ACCESS" != true ] || set -- "$@" --yes
[ ! -f passwords.csv ] || set -- "$@" --passwords passwords.csv
exec rollcall apply "$@" -- *.toml

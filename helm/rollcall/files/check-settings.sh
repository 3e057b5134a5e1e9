# Before an upgrade: validates the new settings, which are all environment variables, with the new binary.
# shellcheck shell=sh
set -u
# An injector or the data volume may provide files to the nodes that this job cannot see.
foreign=$(env | sed -n 's/^ROLLCALL_\([A-Z0-9_]*_FILE\|CONFIG\)=//p' | grep -v '^/etc/rollcall/' | while read -r file; do
    [ -e "$file" ] || echo "$file"
done)
if [ -n "$foreign" ]; then
    echo "check-settings: skipped, because these files are not mounted in this job: $foreign"
    exit 0
fi
rollcall config check "${ROLLCALL_CONFIG:-/dev/null}" >/dev/null && echo "check-settings: the settings are valid"

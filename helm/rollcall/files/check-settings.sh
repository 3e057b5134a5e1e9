# Before an upgrade: the new program reads the new settings, which are all in the variables.
# shellcheck shell=sh
set -u
# An injector or the data volume may give the nodes files that no job has.
foreign=$(env | sed -n 's/^ROLLCALL_\([A-Z0-9_]*_FILE\|CONFIG\)=//p' | grep -v '^/etc/rollcall/' | while read -r file; do
    [ -e "$file" ] || echo "$file"
done)
if [ -n "$foreign" ]; then
    echo "check-settings: not checked, since only the nodes have $foreign"
    exit 0
fi
rollcall config check "${ROLLCALL_CONFIG:-/dev/null}" >/dev/null && echo "check-settings: the settings are valid"

# Before an upgrade: fails if the running cluster is too old for a rolling upgrade to this image. Its pods would exit.
# shellcheck shell=sh
set -u
# A NetworkPolicy takes a moment to admit a new pod.
ATTEMPTS=5
say() { echo "check-release: $*"; }
refuse() {
    say "$1, so no pod was restarted. Either $2; or stop all pods, and then upgrade with --no-hooks and without" \
        "config.cluster.keep_way_back. See docs/operating/upgrade.md#after-a-full-stop"
    exit 1
}

# This chart can also install an earlier release, as a step towards this one.
case $(rollcall --version) in
*" 0."[1-6].*)
    say "skipped: the image is an earlier release"
    exit 0
    ;;
esac

# No release reports its stored format. But changes of the replicas came with format 10, so a preview of one shows it.
for _ in $(seq "$ATTEMPTS"); do
    if said=$(rollcall replicas 1 --dry-run 2>&1); then
        say "the cluster is ready for a rolling upgrade"
        exit 0
    fi

    case $said in
    *"rollcall: 404"*)
        refuse "the cluster runs a release before 0.6.0" \
            "upgrade to each release up to 0.6.0 in turn, without config.cluster.keep_way_back"
        ;;
    *"rollcall: 409"*"older release"*)
        refuse "the cluster has not finished its upgrade to stored format 10" \
            "finish it first: run 0.6.0 on all pods without config.cluster.keep_way_back, and start or remove members that are down"
        ;;
    *"rollcall: 401"* | *"rollcall: 403"*) break ;;
    esac
    sleep 2
done

# The next job reports a wrong password or a cluster that is down.
say "skipped: $said"

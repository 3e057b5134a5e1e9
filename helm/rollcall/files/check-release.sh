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

# This chart can also install 0.5.0, which is the first of the two steps from an older release.
case $(rollcall --version) in
*" 0."[1-5].*)
    say "this image can run beside every earlier release"
    exit 0
    ;;
esac

# No release reports its stored format. But revocation lists came with format 9, and a node checks the format before it
# rejects this empty list. So the error shows the format, and nothing changes.
for _ in $(seq "$ATTEMPTS"); do
    said=$(printf -- '-----BEGIN X509 CRL-----\nMAA=\n-----END X509 CRL-----\n' | rollcall revocation-lists set - 2>&1)
    case $said in
    *"rollcall: 422"*)
        say "the cluster is ready for a rolling upgrade"
        exit 0
        ;;
    *"rollcall: 404"*)
        refuse "the cluster runs a release before 0.5.0" \
            "upgrade to image.tag=0.5.0 first, without config.cluster.keep_way_back"
        ;;
    *"rollcall: 409"*"older release"*)
        refuse "the cluster has not finished its upgrade to stored format 9" \
            "finish it first: run 0.5.0 on all pods without config.cluster.keep_way_back, and start or remove members that are down"
        ;;
    *"rollcall: 401"* | *"rollcall: 403"*) break ;;
    esac
    sleep 2
done

# The next job reports a wrong password or a cluster that is down.
say "skipped: $said"

# shellcheck shell=bash
# Installs and selects cross toolchains for the scripts in this folder.

cache=${XDG_CACHE_HOME:-$HOME/.cache}/rollcall-platforms
conda_version=1.100.1

left_out() {
    echo "LEFT OUT: tests/platforms: $1" >&2
    [ "${ROLLCALL_SCENARIOS_ALL:-}" != 1 ] || exit 1
    exit 0
}

has_std() { [ -d "$(rustc --print target-libdir --target "$1")" ]; }

# use_rust TARGET PACKAGE: uses rustup's toolchain if it can have TARGET, and otherwise conda-forge's Rust with PACKAGE.
use_rust() {
    local target=$1 package=$2 prefix=$cache/$1-$conda_version
    [ "$(uname -sm)" = "Linux x86_64" ] || left_out "it requires Linux on amd64"
    # Another compiler would invalidate the ordinary build.
    export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}/platforms/$target
    export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
    if has_std "$target"; then return; fi
    if [ ! -x "$prefix/bin/rustc" ]; then
        if timeout 120 rustup target add "$target"; then return; fi
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "rust=$conda_version" "$package=$conda_version" ||
            left_out "neither rustup nor micromamba can install Rust for $target"
    fi
    export PATH=$prefix/bin:$PATH CARGO=$prefix/bin/cargo RUSTC=$prefix/bin/rustc
    export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER=cc
}

# shellcheck shell=bash
# Makes cargo compile C and link against glibc 2.28, with conda-forge's GCC and sysroot. Source this
# in the repository's root. The first use needs micromamba.
machine=$(uname -m)
platform=linux-${machine/x86_64/64}
toolchain=$PWD/target/gcc-16-glibc-2.28
triple=$machine-conda-linux-gnu

if [ ! -e "$toolchain/complete" ]; then
  rm -rf "$toolchain"
  micromamba create --yes --quiet --prefix "$toolchain" --override-channels --channel conda-forge \
    "gcc_impl_$platform=16" "sysroot_$platform=2.28"
  # This GCC would make programs search the build directory for libraries.
  sed -i "s|-rpath $toolchain/lib||g" "$toolchain/lib/gcc/$triple"/*/specs
  touch "$toolchain/complete"
fi
export CC=$toolchain/bin/$triple-gcc AR=$toolchain/bin/$triple-ar
export "CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_LINKER=$CC"

# Resolves every symbol at startup.
run_with_old_glibc() { # PROGRAM [ARGUMENTS]
  local libraries=$toolchain/$triple/sysroot/lib64
  LD_BIND_NOW=1 "$libraries/ld-2.28.so" --library-path "$libraries:$toolchain/lib" "$@"
}

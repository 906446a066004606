// Refuses processors that lack instructions of an optimised build. scripts/processor.sh compiles this
// file for any processor and links it into each program, where it runs before everything else.

#include <string.h>
#include <unistd.h>

#if defined(__x86_64__)
#include <cpuid.h>

#define NEEDED "AVX2 (x86-64-v3) and PCLMULQDQ"

static int is_supported(void) {
    const unsigned in_leaf_1 = bit_SSE3 | bit_PCLMUL | bit_SSSE3 | bit_FMA | bit_CMPXCHG16B | bit_SSE4_1 |
                               bit_SSE4_2 | bit_MOVBE | bit_POPCNT | bit_OSXSAVE | bit_AVX | bit_F16C;
    const unsigned in_leaf_7 = bit_BMI | bit_AVX2 | bit_BMI2;
    const unsigned in_extended_leaf_1 = bit_LAHF_LM | bit_LZCNT;
    unsigned a, b, c, d;
    if (!__get_cpuid(1, &a, &b, &c, &d) || (c & in_leaf_1) != in_leaf_1) return 0;
    if (!__get_cpuid_count(7, 0, &a, &b, &c, &d) || (b & in_leaf_7) != in_leaf_7) return 0;
    if (!__get_cpuid(0x80000001, &a, &b, &c, &d) || (c & in_extended_leaf_1) != in_extended_leaf_1) return 0;
    // The system must also save the registers of SSE and AVX.
    __asm__("xgetbv" : "=a"(a), "=d"(d) : "c"(0));
    return (a & 6) == 6;
}

#elif defined(__aarch64__)
#include <asm/hwcap.h>
#include <sys/auxv.h>

#define NEEDED "the AES and CRC32 instructions"

static int is_supported(void) {
    const unsigned long needed = HWCAP_AES | HWCAP_PMULL | HWCAP_CRC32;
    return (getauxval(AT_HWCAP) & needed) == needed;
}
#endif

static const char message[] =
    "This program needs a processor with " NEEDED ".\n"
    "In a virtual machine, select the processor model of the host. For an older processor, build Trilith\n"
    "from source with `cargo build --release`.\n";

static void check(void) {
    if (!is_supported()) _exit(write(STDERR_FILENO, message, strlen(message)) < 0 ? 2 : 1);
}

#if defined(__x86_64__)
// This section runs before the initialisers of shared libraries. They call our allocator, which uses AVX2.
#define FIRST_SECTION ".preinit_array"
#else
// GNU ld rejects .preinit_array in a shared library, and Cargo also builds crc-fast as one.
#define FIRST_SECTION ".init_array.00000"
#endif
__attribute__((section(FIRST_SECTION), used)) static void (*const run_first)(void) = check;

// Exits with 0 if a libclang loads and parses the file among the arguments without a diagnostic.
//
//   probe-libclang LIBRARY CLANG_ARGUMENT...
//
// It declares the functions itself, because bindgen does not need clang-c/Index.h either.
#include <dlfcn.h>

int main(int argc, char **argv) {
  void *library = dlopen(argv[1], RTLD_LAZY);
  if (!library) return 1;
  auto create_index = (void *(*)(int, int))dlsym(library, "clang_createIndex");
  auto parse = (void *(*)(void *, const char *, char **, int, void *, unsigned, unsigned))dlsym(
      library, "clang_parseTranslationUnit");
  auto count_diagnostics = (unsigned (*)(void *))dlsym(library, "clang_getNumDiagnostics");
  if (!create_index || !parse || !count_diagnostics) return 1;
  void *unit = parse(create_index(0, 0), nullptr, argv + 2, argc - 2, nullptr, 0, 0);
  return !unit || count_diagnostics(unit) > 0;
}

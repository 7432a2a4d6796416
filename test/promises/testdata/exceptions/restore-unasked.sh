# On a terminal, restore-prefix deletes keys without showing them, including those of a folder with a longer name.
# wrong in: 0.1.0
# excuses: ^kvorum restore-prefix .*, (on a terminal|under sudo) => exit code 0
serve m1
kvorum put /config/a 1
before=$(revision)
kvorum put /config-new/b 1
echo n | script -qec "kvorum restore-prefix /config --at $before" /dev/null || true
[ "$(kvorum get /config-new/b --print-value-only)" ] || wrong "a key was deleted without confirmation"

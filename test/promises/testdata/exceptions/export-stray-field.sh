# After one misplaced line in an export, apply --prune deletes all keys of the folder and writes them below keys/.
# wrong in: 0.2.0
serve m1
kvorum put /c/colour blue
kvorum export /c/ c.yaml
echo 'size: 3' >>c.yaml
kvorum apply c.yaml /c/ --prune || true
[ "$(kvorum get /c/colour --print-value-only)" = blue ] || wrong "the key was deleted"

# A copy of a data directory that is started with --force-new-cluster joins the original cluster, and deletes keys there.
# wrong in: 0.4.0
cluster m1 m2 m3
kvorum put a 1
finish m3
cp -a "$PRIVATE/m3" "$PRIVATE/copy"
start copy --force-new-cluster
await "grep -F 'ready to serve' \$PRIVATE/copy.log || ! kill -0 ${pid[copy]}"
if kill -0 "${pid[copy]}"; then kvorum del a --endpoints "${client[copy]}"; fi
[ "$(kvorum get a --print-value-only)" = 1 ] || wrong "the original cluster has lost the key"

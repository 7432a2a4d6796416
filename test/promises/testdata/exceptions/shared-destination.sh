# An unrelated cluster adds its backup to a destination, and a restore then returns the wrong keys.
# wrong in: 0.1.0 0.2.0
serve m1
serve other --initial-cluster-token other
newest_format m1 other
mkdir backups
kvorum put a 1
kvorum backup now backups
for n in 1 2 3; do kvorum put b $n --endpoints "${client[other]}"; done
kvorum backup now backups --endpoints "${client[other]}" || true
finish m1
kvorum restore backups --data-dir restored
serve m1 --data-dir restored
kvorum get a --must-exist || wrong "the other cluster was restored"

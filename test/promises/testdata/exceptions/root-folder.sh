# apply --prune deletes waiting jobs if its folder is the root.
# wrong in: 0.7.0 0.8.0
serve m1
kvorum enqueue mail waiting
echo 'shop/pool: 1' | kvorum apply / --prune
[ "$(kvorum work mail --drain -- cat)" = waiting ] || wrong "the job was deleted"

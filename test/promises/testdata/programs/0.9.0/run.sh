. "$TESTDATA/programs/common.sh"
release /app/ '{pool: 10, workers: 2, retries: 3}'
release /db/ '{pool: 1}'
start_machines
both_have app '{10 2 3}'

# Each program continues with the other's cache, whose release (709e6f31) outlasts a single write to a new store.
for machine in "${machines[@]}"; do
	await "grep '\"release\"' $machine-app.cache"
	finish $machine KILL
	: >"$PRIVATE/$machine.log"
done
mv released-app.cache swapped && mv rebuilt-app.cache released-app.cache && mv swapped rebuilt-app.cache
finish m1 KILL
rm -r "$PRIVATE/m1"
serve m1
await 'kvorum quota set /unused/ --keys 1'
kvorum put /app/pool 99
for machine in "${machines[@]}"; do
	launch $machine "$programs/$machine" $machine
	await "grep 'keeping the last keys.*/app/' $PRIVATE/$machine.log"
done
both_have app '{10 2 3}'

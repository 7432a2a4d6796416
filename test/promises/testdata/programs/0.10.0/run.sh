. "$TESTDATA/programs/common.sh"

# The programs take, release and add jobs by gRPC (356df903). Each recognizes the other's job as a duplicate.
for machine in "${machines[@]}"; do
	launch $machine "$programs/$machine" $machine
	kvorum enqueue $machine hello
done
both_have job 'hello in attempt 2'
[ "$(kvorum work done --drain -- cat)" = hello ]

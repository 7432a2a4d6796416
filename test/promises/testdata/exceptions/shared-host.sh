# An application's ETCD_HOST makes a new server accept clients on that address, without a password.
# wrong in: 0.1.0
ETCD_HOST=$NETWORK.1 kvorum config show >settings
! grep "^listen-client-urls .*$NETWORK" settings || wrong "the keys are exposed to the network"

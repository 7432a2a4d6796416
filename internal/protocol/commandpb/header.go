package commandpb

// ReproducibleHeader is gRPC metadata of a Snapshot request. If it is present, the file omits the time at which it was
// taken, so two snapshots of one state are equal.
const ReproducibleHeader = "kvorum-reproducible"

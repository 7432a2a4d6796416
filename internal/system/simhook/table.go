package simhook

// TableDirect is the limit of the table. A larger file is scanned directly, and a snapshot contains it whole.
var TableDirect = newLimit("table-direct-bytes")

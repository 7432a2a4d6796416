package tuning

import (
	"fmt"
	"io"
	"log/slog"

	"google.golang.org/grpc/grpclog"
)

// grpcLog logs warnings and errors of gRPC's libraries at debug level: most are
// about clients that have disconnected.
type grpcLog struct {
	grpclog.LoggerV2 // discards the other levels
	log              *slog.Logger
}

func NewGRPCLog(log *slog.Logger) grpcLog {
	return grpcLog{grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard), log}
}

func (l grpcLog) Warning(args ...any)                 { l.log.Debug(fmt.Sprint(args...)) }
func (l grpcLog) Warningln(args ...any)               { l.log.Debug(fmt.Sprint(args...)) }
func (l grpcLog) Warningf(format string, args ...any) { l.log.Debug(fmt.Sprintf(format, args...)) }
func (l grpcLog) Error(args ...any)                   { l.log.Debug(fmt.Sprint(args...)) }
func (l grpcLog) Errorln(args ...any)                 { l.log.Debug(fmt.Sprint(args...)) }
func (l grpcLog) Errorf(format string, args ...any)   { l.log.Debug(fmt.Sprintf(format, args...)) }

// Package spans exports a node's operations to an OpenTelemetry collector. Each operation becomes a span with one child
// per phase. Export is disabled unless the environment sets an endpoint. It does not affect HA decisions, and an
// unreachable collector only causes a log message.
package spans

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/pgregent/pgregent/internal/rest"
	"github.com/pgregent/pgregent/internal/wire/api"
)

// Enabled reports whether the environment configures a collector. The exporter is configured entirely through the
// standard OpenTelemetry variables (https://opentelemetry.io/docs/specs/otel/protocol/exporter/).
func Enabled() bool {
	return os.Getenv("OTEL_SDK_DISABLED") != "true" &&
		(os.Getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != "" || os.Getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") != "")
}

// Run exports the node's operations and blocks until ctx is done. It returns an error only if the exporter settings are
// invalid.
func Run(ctx context.Context, report func() *rest.Report, log *slog.Logger) error {
	exporter, err := otlptracehttp.New(ctx)
	if err != nil {
		return fmt.Errorf("OTEL_EXPORTER_OTLP_*: %w", err)
	}
	return export(ctx, exporter, report, log)
}

func export(ctx context.Context, exporter sdk.SpanExporter, report func() *rest.Report, log *slog.Logger) error {
	r := report()
	provider := sdk.NewTracerProvider(sdk.WithBatcher(exporter, sdk.WithBatchTimeout(time.Second)),
		sdk.WithResource(resource.NewSchemaless(
			attribute.String("service.name", "pgregent"), attribute.String("service.version", r.Version),
			attribute.String("service.instance.id", r.Name), attribute.String("service.namespace", r.Scope))))
	tracer := provider.Tracer("github.com/pgregent/pgregent")
	tick := time.Tick(time.Second)
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			_ = emitSpans(tracer, report().Transitions, last)
			end, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
			defer cancel()
			if err := provider.Shutdown(end); err != nil {
				log.Warn("failed to export the remaining OpenTelemetry spans", "error", err)
			}
			return nil
		case <-tick:
			last = emitSpans(tracer, report().Transitions, last)
		}
	}
}

// emitSpans creates spans for the transitions that began after last and returns the start time of the newest one.
func emitSpans(tracer trace.Tracer, transitions []api.Transition, last time.Time) time.Time {
	for _, o := range transitions {
		if !o.Began.After(last) {
			continue
		}
		last = o.Began
		ctx, span := tracer.Start(context.Background(), o.Kind, trace.WithTimestamp(o.Began), trace.WithAttributes(
			attribute.String("pgregent.result", o.Result), attribute.Int64("pgregent.epoch", int64(o.Epoch))))
		at := o.Began
		for _, p := range o.Phases {
			_, child := tracer.Start(ctx, p.Name, trace.WithTimestamp(at))
			at = at.Add(time.Duration(p.Took))
			child.End(trace.WithTimestamp(at))
		}
		span.End(trace.WithTimestamp(o.Began.Add(time.Duration(o.Took))))
	}
	return last
}

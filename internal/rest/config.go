package rest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/pgregent/pgregent/dcs"
	"github.com/pgregent/pgregent/internal/api"
	"github.com/pgregent/pgregent/internal/cluster"
	"github.com/pgregent/pgregent/internal/dynconfig"
	"github.com/pgregent/pgregent/internal/ops"
)

func (a *API) getConfig(x *exchange) *textResponse {
	c := x.report.Cluster.Config
	if !c.Present || c.Err != nil {
		return &textResponse{http.StatusBadGateway, "the dynamic configuration is unavailable"}
	}
	return x.writeResponse(http.StatusOK, "application/json", x.visibleConfig(c.Raw))
}

// PatchConfig runs the code of PATCH /config on n without access control. It merges patch into the dynamic
// configuration; a nil value removes a setting. The change is attributed to api.Author(ctx). The error is a *Refusal.
func PatchConfig(ctx context.Context, n Node, patch map[string]any) error {
	body, err := json.Marshal(patch) // dynconfig.ApplyPatch expects the types of decoded JSON
	if err == nil {
		patch, err = parseObject(body)
	}
	if err != nil {
		return invalidRequestError("invalid configuration patch: " + err.Error())
	}
	_, err = updateConfig(ctx, n, mergePatch(patch), nil)
	var rejection *textResponse
	switch {
	case err == nil:
		return nil
	case !errors.As(err, &rejection):
		return &Refusal{Text: "failed to update the dynamic configuration: " + err.Error(), Err: ops.ClassifyWriteError(err)}
	case rejection.code == http.StatusServiceUnavailable:
		return &Refusal{Text: rejection.text}
	}
	return invalidRequestError(rejection.text)
}

// patchConfig handles PATCH /config.
func (a *API) patchConfig(x *exchange) *textResponse {
	patch, rejection := x.readJSONObject(false)
	if rejection != nil {
		return rejection
	}
	return a.changeConfig(x, http.StatusServiceUnavailable, mergePatch(patch))
}

// configChange computes the next dynamic configuration. It may modify current, which is nil if there is none.
type configChange func(current map[string]any) (map[string]any, *textResponse)

func mergePatch(patch map[string]any) configChange {
	return func(current map[string]any) (map[string]any, *textResponse) {
		if current == nil {
			return nil, &textResponse{http.StatusServiceUnavailable,
				"there is no dynamic configuration: the cluster is not initialized or the config key was deleted; create it with PUT /config"}
		}
		dynconfig.ApplyPatch(current, patch)
		return current, nil
	}
}

// putConfig handles PUT /config.
func (a *API) putConfig(x *exchange) *textResponse {
	config, rejection := x.readJSONObject(false)
	if rejection != nil {
		return rejection
	}
	return a.changeConfig(x, http.StatusBadGateway, func(map[string]any) (map[string]any, *textResponse) {
		return config, nil
	})
}

// errConfigUnchanged aborts a configuration change that has no effect.
var errConfigUnchanged = errors.New("configuration unchanged")

// changeConfig updates the `config` key and responds with its new value. The argument failed is the status code for a
// failed DCS write.
func (a *API) changeConfig(x *exchange, failed int, change configChange) *textResponse {
	config, err := updateConfig(api.WithAuthor(x.req.Context(), x.configAuthor()), a.node, change, x.authorizeConfigChange)
	var rejection *textResponse
	switch {
	case err == nil:
		return x.writeResponse(http.StatusOK, "application/json", x.visibleConfig(config))
	case errors.As(err, &rejection):
		return rejection
	case errors.Is(err, dcs.ErrConflict):
		return &textResponse{http.StatusConflict, "the dynamic configuration was modified concurrently; try again"}
	}
	return &textResponse{failed, "failed to write the configuration to the DCS: " + err.Error()}
}

// updateConfig applies change to the `config` key, retrying after a concurrent write, and returns the new value. It
// rejects a change that introduces an invalid value, that authorize (if not nil) rejects, or that enables an unsupported
// setting. The error is a *textResponse for a rejection.
func updateConfig(ctx context.Context, n Node, change configChange,
	authorize func(old, next map[string]any) *textResponse) (map[string]any, error) {
	var now map[string]any
	ctx, cancel := context.WithTimeout(ctx, dcsTimeout)
	defer cancel()
	_, err := n.ChangeConfig(ctx, false, func(stored json.RawMessage) (json.RawMessage, error) {
		old, rejection := decodeConfig(stored)
		if rejection != nil {
			return nil, rejection
		}
		current, _ := decodeConfig(stored) // a second copy, which change may modify
		next, rejection := change(current)
		if rejection != nil {
			return nil, rejection
		}
		next, err := dynconfig.Unredact(next, old)
		if err != nil {
			return nil, badRequest("%v", err)
		}
		if faults := dynconfig.ValidateChange(old, next); len(faults) > 0 {
			return nil, badRequest("%s", formatInvalidValues(faults))
		}
		if authorize != nil {
			if rejection := authorize(old, next); rejection != nil {
				return nil, rejection
			}
		}
		if rejection := rejectUnsupported(old, next); rejection != nil {
			return nil, rejection
		}
		if now = next; stored != nil && len(diffConfigs(old, next)) == 0 {
			return nil, errConfigUnchanged
		}
		return cluster.EncodeConfig(next), nil
	})
	switch {
	case errors.Is(err, errConfigUnchanged):
		err = nil
	case errors.Is(err, ErrInvalid): // The node's controller does not support a setting.
		err = &textResponse{http.StatusUnprocessableEntity, err.Error()}
	}
	return now, err
}

// decodeConfig decodes the stored configuration. It returns nil if there is none.
func decodeConfig(stored json.RawMessage) (map[string]any, *textResponse) {
	if stored == nil {
		return nil, nil
	}
	m, err := parseObject(stored)
	if err != nil {
		return nil, &textResponse{http.StatusServiceUnavailable,
			"the config key in the DCS is not a JSON object; inspect and replace it with the DCS's own client"}
	}
	return m, nil
}

// authorizeConfigChange records a configuration change for the audit log, and rejects it if it needs a role that the
// caller lacks.
func (x *exchange) authorizeConfigChange(old, next map[string]any) *textResponse {
	changes := diffConfigs(old, next)
	x.auditDetails = configAuditDetails(changes)
	return x.checkPrivileges(old, next, changes)
}

// rejectUnsupported rejects a configuration change that enables an unsupported setting.
func rejectUnsupported(old, next map[string]any) *textResponse {
	before := dynconfig.Parse(old).Unsupported
	for _, u := range dynconfig.Parse(next).Unsupported {
		if !slices.Contains(before, u) {
			return &textResponse{http.StatusUnprocessableEntity, stripSettingValue(u)}
		}
	}
	return nil
}

// formatInvalidValues lists several invalid values at once, so that the user does not have to find them one by one.
func formatInvalidValues(faults []dynconfig.InvalidValue) string {
	const limit = 10
	var all []string
	for _, f := range faults[:min(limit, len(faults))] {
		all = append(all, f.Text)
	}
	if more := len(faults) - limit; more > 0 {
		all = append(all, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(all, "\n")
}

// stripSettingValue removes the value, which could contain a password, from "key = value is not supported yet: reason".
func stripSettingValue(s string) string {
	const words = " is not supported yet: "
	key, rest, ok := strings.Cut(s, " = ")
	at := strings.LastIndex(rest, words)
	if !ok || at < 0 {
		return s
	}
	return key + rest[at:]
}

// configDiff is a changed setting. Mappings are compared recursively, other values as a whole.
type configDiff struct {
	path     []string
	newValue any // nil if deleted or null
}

func (d configDiff) key() string { return strings.Join(d.path, ".") }

// diffConfigs returns the changes from a to b, sorted by path.
func diffConfigs(a, b map[string]any) []configDiff {
	var out []configDiff
	var walk func(path []string, a, b any)
	walk = func(path []string, a, b any) {
		m, isMap := a.(map[string]any)
		n, isMap2 := b.(map[string]any)
		if !isMap && !isMap2 || len(path) > 100 {
			if !sameJSON(a, b) {
				out = append(out, configDiff{slices.Clone(path), b})
			}
			return
		}
		if isMap != isMap2 {
			out = append(out, configDiff{slices.Clone(path), b})
		}
		both := map[string]any{}
		maps.Copy(both, m)
		maps.Copy(both, n)
		for _, k := range slices.Sorted(maps.Keys(both)) {
			va, in := m[k]
			vb, in2 := n[k]
			if in != in2 && va == nil && vb == nil { // adding or removing a null is a change: {"slots":{"x":null}}
				out = append(out, configDiff{append(slices.Clone(path), k), nil})
				continue
			}
			walk(append(slices.Clone(path), k), va, vb)
		}
	}
	walk(nil, a, b)
	return out
}

func sameJSON(a, b any) bool {
	x, err := marshalJSON(a)
	y, err2 := marshalJSON(b)
	return err == nil && err2 == nil && string(x) == string(y)
}

// configAuditDetails summarizes changed settings for the audit log. Values other than numbers and booleans are omitted
// because they could contain a password.
func configAuditDetails(changes []configDiff) map[string]any {
	const limit = 50
	out := map[string]any{}
	for i, c := range changes {
		if i == limit {
			out["..."] = fmt.Sprintf("and %d more", len(changes)-limit)
			break
		}
		switch c.newValue.(type) {
		case nil, bool, json.Number:
			out[truncate(c.key())] = c.newValue
		default:
			out[truncate(c.key())] = "changed"
		}
	}
	return out
}

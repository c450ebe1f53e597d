package agent

import (
	"context"
	"fmt"
	"reflect"
	"time"
)

// What an importer hands over is theirs: it may panic, overlook the end of a context, or be changed later. A node that
// keeps a database up must not depend on that.

// userCodeGrace is how long code of an importer may take to return once its context has ended.
const userCodeGrace = time.Second

// recoverPanic makes a panic in code of an importer its error.
func recoverPanic(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return f()
}

// callUserCode calls code of an importer. A panic is its error, and when it heeds no context it is left behind, a grace after
// that has ended.
func callUserCode[T any](ctx context.Context, h Host, grace time.Duration, f func() (T, error)) (T, error) {
	var answer T
	var err error
	over := false
	h.Go(func() {
		var got T
		var e error
		h.Call(func() { e = recoverPanic(func() (err error) { got, err = f(); return err }) })
		answer, err, over = got, e, true
	})
	returned := func() bool { return over }
	if h.Await(ctx, noTimeout, returned) || h.Await(context.WithoutCancel(ctx), grace, returned) {
		return answer, err
	}
	var none T
	return none, fmt.Errorf("it does not return: %w", ctx.Err())
}

// deepCopy is v with maps, slices and structs of its own, all the way down: who made it may go on changing it, and a map
// that is changed while it is read ends the program.
func deepCopy[T any](v T) T {
	return deepCopyValue(reflect.ValueOf(&v).Elem()).Interface().(T)
}

func deepCopyValue(v reflect.Value) reflect.Value {
	own := reflect.New(v.Type()).Elem()
	own.Set(v)
	switch v.Kind() {
	case reflect.Map:
		if v.IsNil() {
			return own
		}
		own.Set(reflect.MakeMapWithSize(v.Type(), v.Len()))
		for key, value := range v.Seq2() {
			own.SetMapIndex(key, deepCopyValue(value))
		}
	case reflect.Slice:
		if v.IsNil() {
			return own
		}
		own.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		for i := range v.Len() {
			own.Index(i).Set(deepCopyValue(v.Index(i)))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := own.Field(i); f.CanSet() {
				f.Set(deepCopyValue(f))
			}
		}
	case reflect.Interface:
		if !v.IsNil() {
			own.Set(deepCopyValue(v.Elem()))
		}
	}
	return own
}

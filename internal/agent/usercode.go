package agent

import (
	"context"
	"fmt"
	"reflect"
	"time"
)

// This file protects the node from code and values that the importing program supplies. Such code may panic or ignore
// its context, and such values may be modified later.

// userCodeGrace is how long user code may take to return after its context is done.
const userCodeGrace = time.Second

// recoverPanic calls f and converts a panic into an error.
func recoverPanic(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return f()
}

// callUserCode calls f and converts a panic into an error. If f has not returned within grace after ctx is done, it is
// abandoned.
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

// deepCopy copies v with all its maps, slices and structs. The caller may keep modifying the original, and concurrent
// access to a map would crash the program.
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

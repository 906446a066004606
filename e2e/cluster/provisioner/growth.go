package main

import (
	"context"
	"encoding/json"
	"errors"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/klog/v2"
)

// The annotation with the provisioner of a volume.
const provisionedBy = "pv.kubernetes.io/provisioned-by"

// growth expands volumes whose claims request more space. The API server allows that only if the
// storage class does, so every request is granted. A folder has no size, so only the capacity in the
// objects changes. A tmpfs really grows.
type growth struct {
	client  kubernetes.Interface
	claims  cache.Store
	volumes cache.Store
	queue   workqueue.TypedRateLimitingInterface[string]
}

func newGrowth(client kubernetes.Interface, claims, volumes cache.SharedIndexInformer) *growth {
	g := &growth{
		client:  client,
		claims:  claims.GetStore(),
		volumes: volumes.GetStore(),
		queue: workqueue.NewTypedRateLimitingQueue(
			workqueue.NewTypedItemExponentialFailureRateLimiter[string](50*time.Millisecond, 10*time.Second)),
	}
	enqueue := func(object any) {
		if key, err := cache.MetaNamespaceKeyFunc(object); err == nil {
			g.queue.Add(key)
		}
	}
	// The only possible error is that the informer has stopped, which happens when this program exits.
	_, _ = claims.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    enqueue,
		UpdateFunc: func(_, object any) { enqueue(object) },
	})
	return g
}

func (g *growth) run(ctx context.Context) {
	go func() {
		<-ctx.Done()
		g.queue.ShutDown()
	}()
	wait.UntilWithContext(ctx, func(ctx context.Context) {
		for g.next(ctx) {
		}
	}, time.Second)
}

func (g *growth) next(ctx context.Context) bool {
	key, stopped := g.queue.Get()
	if stopped {
		return false
	}
	defer g.queue.Done(key)
	if err := g.grow(ctx, key); err != nil {
		klog.ErrorS(err, "cannot expand a volume, retrying", "claim", key)
		g.queue.AddRateLimited(key)
		return true
	}
	g.queue.Forget(key)
	return true
}

// grow sets the capacity of the volume and then of the claim, so that a claim never reports more
// than its volume has.
func (g *growth) grow(ctx context.Context, key string) error {
	object, exists, err := g.claims.GetByKey(key)
	if err != nil || !exists {
		return err
	}
	claim := object.(*corev1.PersistentVolumeClaim)
	wanted, has := requested(claim), claim.Status.Capacity[corev1.ResourceStorage]
	if claim.Status.Phase != corev1.ClaimBound || wanted.Cmp(has) <= 0 {
		return nil
	}
	object, exists, err = g.volumes.GetByKey(claim.Spec.VolumeName)
	if err != nil {
		return err
	}
	if !exists {
		return errors.New("the volume does not exist yet")
	}
	volume := object.(*corev1.PersistentVolume)
	if volume.Annotations[provisionedBy] != provisionerName {
		return nil
	}
	if path := volume.Spec.HostPath.Path; isMountPoint(path) {
		if err := mount(path, wanted, syscall.MS_REMOUNT); err != nil {
			return err
		}
	}
	size := corev1.ResourceList{corev1.ResourceStorage: wanted}
	if capacity := volume.Spec.Capacity[corev1.ResourceStorage]; capacity.Cmp(wanted) < 0 {
		patch, err := json.Marshal(map[string]any{"spec": map[string]any{"capacity": size}})
		if err != nil {
			return err
		}
		if _, err = g.client.CoreV1().PersistentVolumes().Patch(ctx, volume.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return err
		}
	}
	patch, err := json.Marshal(map[string]any{"status": map[string]any{"capacity": size}})
	if err != nil {
		return err
	}
	_, err = g.client.CoreV1().PersistentVolumeClaims(claim.Namespace).Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{}, "status")
	return err
}

func requested(claim *corev1.PersistentVolumeClaim) resource.Quantity {
	return claim.Spec.Resources.Requests[corev1.ResourceStorage]
}

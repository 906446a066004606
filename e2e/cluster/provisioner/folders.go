package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"
)

// The parameter of a storage class for the owner of its folders, as UID:GID.
const ownerParameter = "owner"

// The parameter of a storage class whose volumes can fill up. Each is a tmpfs with the size of its claim.
const limitedParameter = "limited"

// The parameter of a storage class for the label that machines must share with the first one to use a
// volume. Default: the host name.
const topologyParameter = "topology"

// Only the owner and its group can access a volume.
const folderMode = 0o770

// folders creates and deletes the folders of volumes. It has no state: the volume has all
// information.
type folders struct {
	root string
	// labels returns the labels of a machine.
	labels func(ctx context.Context, machine string) (map[string]string, error)
}

// Provision creates a folder for a claim. It is idempotent: another call for the same claim keeps
// the existing folder.
func (f *folders) Provision(ctx context.Context, options controller.ProvisionOptions) (*corev1.PersistentVolume, controller.ProvisioningState, error) {
	uid, gid, err := owner(options.StorageClass.Parameters[ownerParameter])
	if err != nil {
		return nil, controller.ProvisioningFinished, fmt.Errorf("storage class %s: %w", options.StorageClass.Name, err)
	}
	path := filepath.Join(f.root, options.PVName)
	if err := os.MkdirAll(path, folderMode); err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	if options.StorageClass.Parameters[limitedParameter] == "true" && !isMountPoint(path) {
		if err := mount(path, requested(options.PVC), 0); err != nil {
			return nil, controller.ProvisioningFinished, err
		}
	}
	if err := os.Chown(path, uid, gid); err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	var affinity *corev1.VolumeNodeAffinity
	if machine := options.SelectedNodeName; machine != "" {
		// The storage class waits for the first pod. The volume can then only be used on the machine
		// of that pod, or in its zone.
		key, value := corev1.LabelHostname, machine
		if topology := options.StorageClass.Parameters[topologyParameter]; topology != "" {
			labels, err := f.labels(ctx, machine)
			if err != nil {
				return nil, controller.ProvisioningFinished, err
			}
			key, value = topology, labels[topology]
		}
		terms := []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{
			{Key: key, Operator: corev1.NodeSelectorOpIn, Values: []string{value}},
		}}}
		affinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: terms}}
	}
	directory := corev1.HostPathDirectory
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: options.PVName},
		Spec: corev1.PersistentVolumeSpec{
			PersistentVolumeReclaimPolicy: *options.StorageClass.ReclaimPolicy,
			AccessModes:                   options.PVC.Spec.AccessModes,
			Capacity:                      corev1.ResourceList{corev1.ResourceStorage: requested(options.PVC)},
			NodeAffinity:                  affinity,
			PersistentVolumeSource: corev1.PersistentVolumeSource{
				// A pod must not start with a new empty folder if its own is missing.
				HostPath: &corev1.HostPathVolumeSource{Path: path, Type: &directory},
			},
		},
	}, controller.ProvisioningFinished, nil
}

// Delete removes a volume's folder with its contents.
func (f *folders) Delete(_ context.Context, volume *corev1.PersistentVolume) error {
	path := filepath.Join(f.root, volume.Name)
	if volume.Spec.HostPath == nil || volume.Spec.HostPath.Path != path {
		return &controller.IgnoredError{Reason: "this volume is not a folder under " + f.root}
	}
	if isMountPoint(path) {
		if err := syscall.Unmount(path, syscall.MNT_DETACH); err != nil {
			return err
		}
	}
	return os.RemoveAll(path)
}

// mount mounts a tmpfs of this size. With MS_REMOUNT, it changes the size.
func mount(path string, size resource.Quantity, flags uintptr) error {
	return syscall.Mount("tmpfs", path, "tmpfs", flags, fmt.Sprintf("size=%d,mode=%o", size.Value(), folderMode))
}

func isMountPoint(path string) bool {
	var own, parent syscall.Stat_t
	return syscall.Stat(path, &own) == nil && syscall.Stat(filepath.Dir(path), &parent) == nil && own.Dev != parent.Dev
}

func owner(text string) (uid, gid int, err error) {
	user, group, found := strings.Cut(text, ":")
	if found {
		if uid, err = strconv.Atoi(user); err == nil {
			gid, err = strconv.Atoi(group)
		}
	}
	if !found || err != nil || uid < 0 || gid < 0 {
		return 0, 0, fmt.Errorf("parameter %q is %q, but must be UID:GID, such as 10001:10001", ownerParameter, text)
	}
	return uid, gid, nil
}

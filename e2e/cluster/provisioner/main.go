// Command provisioner provisions volumes for claims on the native cluster.
//
// A volume is a folder of this machine, which all nodes of the cluster can access. Kubernetes does not
// apply a pod's fsGroup to such a folder, so its owner is set to the user of the storage class. Pods
// therefore need no additional privileges.
//
//	new claim        ──▶ folders: create a folder, set its owner  ──▶ volume
//	expanded claim   ──▶ growth: set the new size of the volume, then of the claim
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"
)

// The name of this provisioner in storage classes.
const provisionerName = "trilith.dev/folder"

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "provisioner:", err)
		os.Exit(1)
	}
}

func run() error {
	kubeconfig := flag.String("kubeconfig", "", "the kubeconfig of the cluster")
	root := flag.String("root", "", "the folder that holds the volumes' folders")
	flag.Parse()
	if *kubeconfig == "" || !filepath.IsAbs(*root) {
		return errors.New("--kubeconfig and --root, an absolute path, are both needed")
	}
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	// The mode of created folders must not depend on the caller's umask.
	syscall.Umask(0)
	if err := os.MkdirAll(*root, 0o755); err != nil {
		return err
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	shared := informers.NewSharedInformerFactory(client, 0)
	claims := shared.Core().V1().PersistentVolumeClaims().Informer()
	volumes := shared.Core().V1().PersistentVolumes().Informer()
	growth := newGrowth(client, claims, volumes)
	labels := func(ctx context.Context, name string) (map[string]string, error) {
		machine, err := client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
		return machine.GetLabels(), err
	}
	provisioning := controller.NewProvisionController(ctx, client, provisionerName, &folders{root: *root, labels: labels},
		controller.ClaimsInformer(claims), controller.VolumesInformer(volumes),
		// Only one provisioner runs per cluster.
		controller.LeaderElection(false))
	shared.Start(ctx.Done())
	shared.WaitForCacheSync(ctx.Done())
	go growth.run(ctx)
	provisioning.Run(ctx)
	return nil
}

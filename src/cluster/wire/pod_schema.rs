//! The protobuf schemas of the pod fields that kapr reads, of pod lists and of error responses. Field numbers come from
//! Kubernetes' `generated.proto` and are stable.

use super::protobuf::Field;
use super::protobuf::Kind::{Bool, List, Map, Message, Number, Quantity, Text, Time};

/// A page of a list.
pub(crate) const PAGE: &[Field] = &[Field(1, "metadata", Message(PAGE_META)), Field(2, "items", List(&Message(POD)))];
const PAGE_META: &[Field] = &[Field(2, "resourceVersion", Text), Field(3, "continue", Text)];

pub(crate) const POD: &[Field] =
    &[Field(1, "metadata", Message(META)), Field(2, "spec", Message(SPEC)), Field(3, "status", Message(STATUS))];

const META: &[Field] = &[
    Field(1, "name", Text),
    Field(3, "namespace", Text),
    Field(5, "uid", Text),
    Field(6, "resourceVersion", Text),
    Field(7, "generation", Number),
    Field(8, "creationTimestamp", Time),
    Field(9, "deletionTimestamp", Time),
    Field(11, "labels", Map(&Text)),
    Field(12, "annotations", Map(&Text)),
    Field(13, "ownerReferences", List(&Message(OWNER))),
    Field(17, "managedFields", List(&Message(MANAGED_FIELDS))),
];
const MANAGED_FIELDS: &[Field] = &[
    Field(1, "manager", Text),
    Field(4, "time", Time),
    // Like a quantity, it is a message whose first field has the text.
    Field(7, "fieldsV1", Quantity),
    Field(8, "subresource", Text),
];
const OWNER: &[Field] =
    &[Field(1, "kind", Text), Field(3, "name", Text), Field(4, "uid", Text), Field(6, "controller", Bool)];

const SPEC: &[Field] = &[
    Field(10, "nodeName", Text),
    Field(36, "os", Message(&[Field(1, "name", Text)])),
    Field(40, "resources", Message(RESOURCE_REQUIREMENTS)),
    Field(25, "priority", Number),
    Field(31, "preemptionPolicy", Text),
    Field(2, "containers", List(&Message(CONTAINER))),
    Field(20, "initContainers", List(&Message(CONTAINER))),
    Field(32, "overhead", Map(&Quantity)),
];
const CONTAINER: &[Field] = &[
    Field(1, "name", Text),
    Field(24, "restartPolicy", Text),
    Field(23, "resizePolicy", List(&Message(&[Field(1, "resourceName", Text), Field(2, "restartPolicy", Text)]))),
    Field(8, "resources", Message(RESOURCE_REQUIREMENTS)),
];
const RESOURCE_REQUIREMENTS: &[Field] = &[Field(2, "requests", Map(&Quantity)), Field(1, "limits", Map(&Quantity))];

const STATUS: &[Field] = &[
    Field(1, "phase", Text),
    Field(4, "reason", Text),
    Field(3, "message", Text),
    Field(17, "observedGeneration", Number),
    Field(9, "qosClass", Text),
    Field(7, "startTime", Time),
    Field(2, "conditions", List(&Message(CONDITION))),
    Field(8, "containerStatuses", List(&Message(CONTAINER_STATUS))),
    Field(10, "initContainerStatuses", List(&Message(CONTAINER_STATUS))),
    Field(21, "nodeAllocatableResourceClaimStatuses", List(&Message(&[]))),
    Field(24, "extraNodeAllocatableResources", List(&Message(&[]))),
];
const CONDITION: &[Field] = &[
    Field(1, "type", Text),
    Field(2, "status", Text),
    Field(5, "reason", Text),
    Field(6, "message", Text),
    Field(7, "observedGeneration", Number),
    Field(4, "lastTransitionTime", Time),
];
const CONTAINER_STATUS: &[Field] = &[
    Field(1, "name", Text),
    Field(4, "ready", Bool),
    Field(5, "restartCount", Number),
    Field(2, "state", Message(STATE)),
    Field(3, "lastState", Message(STATE)),
    Field(10, "allocatedResources", Map(&Quantity)),
    Field(11, "resources", Message(RESOURCE_REQUIREMENTS)),
];
const STATE: &[Field] = &[
    Field(1, "waiting", Message(&[Field(1, "reason", Text)])),
    Field(2, "running", Message(&[Field(1, "startedAt", Time)])),
    Field(
        3,
        "terminated",
        Message(&[
            Field(1, "exitCode", Number),
            Field(3, "reason", Text),
            Field(5, "startedAt", Time),
            Field(6, "finishedAt", Time),
        ]),
    ),
];

/// `metav1.Status`, the body of an error response.
pub(crate) const ERROR_STATUS: &[Field] = &[
    Field(2, "status", Text),
    Field(3, "message", Text),
    Field(4, "reason", Text),
    Field(5, "details", Message(DETAILS)),
    Field(6, "code", Number),
];
const DETAILS: &[Field] = &[
    Field(1, "name", Text),
    Field(2, "group", Text),
    Field(3, "kind", Text),
    Field(4, "causes", List(&Message(&[Field(1, "reason", Text), Field(2, "message", Text), Field(3, "field", Text)]))),
    Field(5, "retryAfterSeconds", Number),
    Field(6, "uid", Text),
];

package dev.leasehold.spring;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.IdentityHashMap;
import java.util.Iterator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.hibernate.Hibernate;
import org.hibernate.engine.spi.EntityKey;
import org.hibernate.metamodel.MappingMetamodel;
import org.hibernate.type.CollectionType;
import org.hibernate.type.ComponentType;
import org.hibernate.type.EntityType;
import org.hibernate.type.ForeignKeyDirection;
import org.hibernate.type.Type;
import org.jspecify.annotations.Nullable;

/** Finds the entities whose {@code PostLoad} callbacks may have read an entity that has changed. */
final class PostLoadOrder {
  private final MappingMetamodel model;
  private final IdentityHashMap<Object, Node> nodes = new IdentityHashMap<>();

  /** An entity and its loaded associations. */
  private static final class Node {
    final Object entity;
    final Set<Node> targets = new LinkedHashSet<>();
    final List<Node> referrers = new ArrayList<>();

    /** The referrers that have it in a collection or on the inverse side of a one-to-one. */
    final Set<Node> parents = new LinkedHashSet<>();

    Node(Object entity) {
      this.entity = entity;
    }
  }

  private record Visit(Node node, Iterator<Node> targets) {}

  private PostLoadOrder(MappingMetamodel model) {
    this.model = model;
  }

  /** Returns each entity that reaches one of {@code changed}, after those that it refers to. */
  static List<Object> dependents(
      MappingMetamodel model, Map<EntityKey, Object> entities, Set<EntityKey> changed) {
    var graph = new PostLoadOrder(model);
    entities.values().forEach(it -> graph.nodes.put(it, new Node(it)));
    var queue = new ArrayDeque<Node>();
    entities.forEach(
        (key, entity) -> {
          Node node = graph.nodes.computeIfAbsent(entity, Node::new);
          graph.scan(
              node, key.getPersister().getPropertyTypes(), key.getPersister().getValues(entity));
          if (changed.contains(key)) {
            queue.add(node);
          }
        });
    var dependents = new LinkedHashSet<Node>();
    while (!queue.isEmpty()) {
      queue.remove().referrers.stream().filter(dependents::add).forEach(queue::add);
    }
    return postOrder(dependents);
  }

  /** It ignores a child's reference to its parent. A long chain would overflow a recursion. */
  private static List<Object> postOrder(Set<Node> unvisited) {
    var order = new ArrayList<Object>();
    var path = new ArrayDeque<Visit>();
    for (Node root : List.copyOf(unvisited)) {
      if (unvisited.remove(root)) {
        path.push(new Visit(root, root.targets.iterator()));
      }
      while (!path.isEmpty()) {
        Visit visit = path.element();
        Node next = visit.targets.hasNext() ? visit.targets.next() : null;
        if (next == null) {
          order.add(path.pop().node.entity);
        } else if (!visit.node.parents.contains(next) && unvisited.remove(next)) {
          path.push(new Visit(next, next.targets.iterator()));
        }
      }
    }
    return order;
  }

  private void scan(Node owner, Type[] types, Object[] values) {
    for (int i = 0; i < types.length; i++) {
      scan(owner, types[i], values[i], false);
    }
  }

  @SuppressWarnings({"deprecation", "removal"}) // only the persister knows the type of a map's keys
  private void scan(Node owner, Type type, @Nullable Object value, boolean isElement) {
    if (value == null || !EntityStates.isLoaded(value)) {
      return;
    }
    if (type instanceof ComponentType it) {
      scan(owner, it.getSubtypes(), it.getPropertyValues(value));
    } else if (type instanceof CollectionType it) {
      var persister = model.getCollectionDescriptor(it.getRole());
      it.getElementsIterator(value)
          .forEachRemaining(child -> scan(owner, persister.getElementType(), child, true));
      if (value instanceof Map<?, ?> map) {
        map.keySet().forEach(key -> scan(owner, persister.getIndexType(), key, true));
      }
    } else {
      Node target = nodes.get(Hibernate.unproxy(value));
      if (target != null) {
        owner.targets.add(target);
        target.referrers.add(owner);
        if (isElement
            || (type instanceof EntityType it
                && it.getForeignKeyDirection() == ForeignKeyDirection.TO_PARENT)) {
          target.parents.add(owner);
        }
      }
    }
  }
}
